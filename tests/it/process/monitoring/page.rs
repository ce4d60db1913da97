//! Reads a member's metrics.

use crate::support::{SOON, eventually, http};

/// The metrics of a member at one moment.
pub struct Page(pub String);

impl Page {
    pub async fn scrape(address: &str) -> Page {
        let (code, text) = http::request(address, "GET", "/metrics").await.expect("an answer");
        assert_eq!(code, 200, "{text}");
        Page(text)
    }

    /// Returns the values of the series of `name` that have all of these labels, such as `level="log"`.
    pub fn values(&self, name: &str, labels: &[&str]) -> Vec<f64> {
        let samples = self.0.lines().filter(|line| line.split(['{', ' ']).next() == Some(name));
        let samples = samples.filter(|line| labels.iter().all(|label| line.contains(label)));
        samples.filter_map(|line| line.rsplit(' ').next()?.parse().ok()).collect()
    }

    /// Returns the sum of [`Page::values`].
    pub fn sum(&self, name: &str, labels: &[&str]) -> f64 {
        self.values(name, labels).iter().sum()
    }
}

/// Waits until the [sum](Page::sum) of some series is at least `min`.
pub async fn reaches(address: &str, name: &str, labels: &[&str], min: f64) {
    eventually(&format!("{name} {labels:?} reaches {min}"), SOON, async || {
        // Each scrape takes the member some milliseconds.
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        let sum = Page::scrape(address).await.sum(name, labels);
        if sum >= min { Ok(()) } else { Err(sum.to_string()) }
    })
    .await;
}
