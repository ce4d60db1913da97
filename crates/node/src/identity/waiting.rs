//! Says why a start waits for other members: in the log, and to its caller.

use std::time::Duration;

use quorate_identity::Wait;
use quorate_telemetry::{info, warn};
use tokio::{sync::watch, time::Instant};

/// A wait is not reported for this long, because members that are started together need no explanation.
const QUIET: Duration = Duration::from_millis(500);
/// After this long, a wait is a warning, which default logging shows.
pub const WARN_AFTER: Duration = Duration::from_secs(10);
/// The least time between two lines.
const INTERVAL: Duration = Duration::from_secs(5);
/// How often the same warning is repeated.
const REMINDER_INTERVAL: Duration = Duration::from_secs(60);

/// Publishes what a starting member is doing, as a phrase for people.
pub type Activity = watch::Sender<String>;

pub struct Waiting {
    activity: Activity,
    message: &'static str,
    began: Instant,
    next: Instant,
    /// The last reason that was logged as a warning, and when.
    warned: Option<(String, Instant)>,
}

impl Waiting {
    pub fn new(message: &'static str, activity: &Activity) -> Waiting {
        let began = Instant::now();
        Waiting { activity: activity.clone(), message, began, next: began + QUIET, warned: None }
    }

    pub fn elapsed(&self) -> Duration {
        self.began.elapsed()
    }

    pub fn report(&mut self, reason: String) {
        self.log(reason, self.elapsed() >= WARN_AFTER);
    }

    pub fn report_wait(&mut self, wait: &Wait) {
        self.log(wait.to_string(), wait.needs_operator() || self.elapsed() >= WARN_AFTER);
    }

    fn log(&mut self, reason: String, is_warning: bool) {
        self.activity.send_replace(format!("{}: {reason}", self.message));

        let now = Instant::now();
        let is_known =
            self.warned.as_ref().is_some_and(|(last, at)| *last == reason && now < *at + REMINDER_INTERVAL);
        if now < self.next || is_known {
            return;
        }
        self.next = now + INTERVAL;
        if is_warning {
            warn!(reason, "{}", self.message);
            self.warned = Some((reason, now));
        } else {
            info!(reason, "{}", self.message);
        }
    }
}
