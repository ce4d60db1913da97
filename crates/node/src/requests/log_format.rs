//! Tells a request which log format the cluster has.

use quorate_types::{CallOptions, Error};

use crate::Node;

impl Node {
    /// Waits until this member knows whether the cluster has reached the log format `wanted`, and returns the answer.
    /// The wait is deducted from the timeout in `options`.
    ///
    /// The format never falls, so this member's state can prove that it was reached. But an older format may only mean
    /// that this member lags, or is replaying its log.
    pub(crate) async fn confirm_log_format(
        &self,
        wanted: u32,
        options: &mut CallOptions,
    ) -> Result<bool, Error> {
        let is_reached = || self.inner.members.log_format() >= wanted;
        if !is_reached() {
            let call = self.begin(options.clone());
            Box::pin(self.inner.reads.catch_up_with_leader(&call)).await?;
            let waited = self.inner.base.env.now().since(call.began);
            options.timeout = options.timeout.map(|timeout| timeout.saturating_sub(waited));
        }
        Ok(is_reached())
    }

    /// Waits until this member has applied its cluster's first membership. Until then it assumes format 1, in which all
    /// clusters generate the same lease ids. The wait is deducted from the timeout in `options`.
    pub(crate) async fn await_first_log_format(&self, options: &mut CallOptions) -> Result<(), Error> {
        if self.inner.members.log_format() == 1 {
            let call = self.begin(options.clone());
            // The membership is entry 0, and commits together with the first leader's entry.
            self.inner.applied.wait_for(1, &call).await?;
            let waited = self.inner.base.env.now().since(call.began);
            options.timeout = options.timeout.map(|timeout| timeout.saturating_sub(waited));
        }
        Ok(())
    }
}
