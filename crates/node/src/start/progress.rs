//! Shows how far a member has got with its own data: in systemd's status line, and in the log if it takes long.

use std::{pin::pin, time::Duration};

use quorate_telemetry::{info, warn};
use tokio::time::{Instant, timeout};

use crate::identity::{Activity, WARN_AFTER};

/// The time until the first log line, and between two lines. A start that is quicker logs nothing.
const LOG_INTERVAL: Duration = Duration::from_secs(2);

/// The progress of one start.
#[derive(Clone)]
pub struct Progress {
    activity: Activity,
    began: Instant,
}

impl Progress {
    pub fn begin(activity: &Activity) -> Progress {
        Progress { activity: activity.clone(), began: Instant::now() }
    }

    /// Publishes the step that the recovery has reached.
    pub fn set_step(&self, step: &str) {
        self.activity.send_replace(format!("recovering its data: {step}"));
    }

    /// Waits for `work`, and logs the current step again and again meanwhile. As for a wait for other members, the
    /// lines become warnings, which come less often.
    pub async fn logged<T>(&self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        let mut interval = LOG_INTERVAL;
        loop {
            if let Ok(done) = timeout(interval, &mut work).await {
                return done;
            }

            let activity = self.activity.borrow().clone();
            let elapsed = self.began.elapsed();
            if elapsed < WARN_AFTER {
                info!(seconds = elapsed.as_secs(), "the member is {activity}");
            } else {
                warn!(seconds = elapsed.as_secs(), "the member is {activity}");
                interval = WARN_AFTER;
            }
        }
    }
}
