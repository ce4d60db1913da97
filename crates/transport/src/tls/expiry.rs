//! Warns about a port's own certificate before and after it expires.
//!
//! TLS checks the dates only in a handshake, so a cluster with expired certificates looks healthy until its
//! connections are opened again.

use std::time::{Duration, SystemTime};

use quorate_telemetry::{error, warn};
use tokio::time::{Instant, sleep};

use super::Acceptor;

/// How long before the expiry the warnings begin. The alert in `deploy/prometheus` uses the same time.
const WARNING_PERIOD: Duration = Duration::from_secs(14 * 24 * 3600);

/// How often the files are read on a port without new connections.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// How often a problem that persists is logged again.
const REMINDER_INTERVAL: Duration = Duration::from_secs(24 * 3600);

#[derive(PartialEq, Eq)]
enum Problem {
    ExpiresAt(SystemTime),
    /// The other side would refuse the certificate, for this reason.
    Refused(String),
}

impl Acceptor {
    /// Returns when the certificate in use expires, or one of its intermediate CAs if that is earlier.
    pub fn expiry(&self) -> SystemTime {
        self.current.current().expiry
    }

    /// Returns when the first of the port's trusted CAs expires, or `None` if it has no CA file.
    pub fn ca_expiry(&self) -> Option<SystemTime> {
        self.current.current().ca_expiry
    }

    /// Keeps the certificate up to date with its files, and logs what is wrong with it.
    pub(crate) async fn watch_certificate(&self) -> ! {
        let mut logged: Option<(Problem, Instant)> = None;
        loop {
            let problem = self.problem();
            logged.take_if(|(old, at)| Some(&*old) != problem.as_ref() || at.elapsed() >= REMINDER_INTERVAL);
            if let (Some(problem), None) = (problem, &logged) {
                self.log_problem(&problem);
                logged = Some((problem, Instant::now()));
            }
            sleep(CHECK_INTERVAL).await;
        }
    }

    fn problem(&self) -> Option<Problem> {
        let expiry = self.expiry();
        match self.current.check() {
            Ok(()) => (expiry < SystemTime::now() + WARNING_PERIOD).then_some(Problem::ExpiresAt(expiry)),
            Err(why) => Some(Problem::Refused(why)),
        }
    }

    fn log_problem(&self, problem: &Problem) {
        let port = if self.members_only { "peer" } else { "client" };
        let certificate = self.current.files().cert.display();
        match problem {
            Problem::ExpiresAt(time) => {
                let at = humantime::format_rfc3339_seconds(*time);
                warn!(port, %certificate, %at, "this member's certificate expires soon: renew it");
            }
            Problem::Refused(why) => {
                error!(port, %certificate, why, "new connections will fail with this member's certificate");
            }
        }
    }
}
