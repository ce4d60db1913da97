//! The verdicts of `/readyz` and `/livez`, for the program's own web server.

use std::fmt;

use super::Node;
use quorate_common::task::in_task;

/// The result of [`Node::readyz`] or [`Node::livez`]. It displays as the text of that page: `ok`, or the list of checks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verdict {
    is_ok: bool,
    text: String,
}

impl Verdict {
    /// Whether all checks have passed.
    pub fn is_ok(&self) -> bool {
        self.is_ok
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl Node {
    /// Whether this member can serve now, by the checks of `/readyz`. They fail without a quorum, unlike
    /// [`Node::readiness`]. This makes a linearizable read, and can take up to five seconds.
    ///
    /// ```no_run
    /// # async fn example(node: quorate::Node) -> (u16, String) {
    /// let verdict = node.readyz().await;
    /// (if verdict.is_ok() { 200 } else { 503 }, verdict.to_string())
    /// # }
    /// ```
    pub async fn readyz(&self) -> Verdict {
        let node = self.inner.clone();
        self.judge(in_task(Box::pin(async move { quorate_api::readyz(&node).await }))).await
    }

    /// Whether this member runs, by the checks of `/livez`. They do not depend on other members, so restart the process
    /// if they keep failing.
    pub async fn livez(&self) -> Verdict {
        let node = self.inner.clone();
        self.judge(in_task(Box::pin(async move { quorate_api::livez(&node).await }))).await
    }

    async fn judge(&self, checks: impl Future<Output = (bool, String)>) -> Verdict {
        if self.inner.stopping().is_cancelled() {
            return Verdict { is_ok: false, text: "[-] member: it has been shut down\n".to_owned() };
        }
        let (is_ok, text) = checks.await;
        Verdict { is_ok, text }
    }
}
