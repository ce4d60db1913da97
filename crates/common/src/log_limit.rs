//! Keeps a failure that repeats from flooding the log.

use std::{collections::BTreeMap, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;

/// The minimum time between two lines about the same subject.
const INTERVAL: Duration = Duration::from_secs(10);

/// The maximum number of subjects that are logged within one interval. Subjects can come from the network, so
/// this bounds log volume and memory. Further subjects get no line.
const SUBJECTS_MAX: usize = 16;

/// Allows one log line every ten seconds, or one for each subject.
pub struct LogLimit<Subject = ()>(Mutex<BTreeMap<Subject, Instant>>);

impl<Subject> Default for LogLimit<Subject> {
    fn default() -> Self {
        LogLimit(Mutex::default())
    }
}

impl LogLimit {
    /// Whether a line may be logged now.
    pub fn allows(&self) -> bool {
        self.allows_about(())
    }
}

impl<Subject: Ord> LogLimit<Subject> {
    /// Whether a line about `subject` may be logged now.
    pub fn allows_about(&self, subject: Subject) -> bool {
        let mut logged = self.0.lock();
        logged.retain(|_, at| at.elapsed() < INTERVAL);
        if logged.len() == SUBJECTS_MAX || logged.contains_key(&subject) {
            return false;
        }
        logged.insert(subject, Instant::now());
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_subject_is_logged_once_per_interval_up_to_a_limit_on_subjects() {
        let limit = LogLimit::default();
        let allowed = |subject: u64| limit.allows_about(subject);
        assert_eq!([1, 2, 3].map(allowed), [true; 3]);
        assert_eq!([1, 2, 3].map(allowed), [false; 3]);
        assert_eq!((100..200).filter(|subject| allowed(*subject)).count(), SUBJECTS_MAX - 3);
        tokio::time::advance(INTERVAL).await;
        assert!(allowed(2));
    }
}
