//! Notices a library's warnings. The log is the only way in which an observer tells its program that it cannot watch.

use tokio_util::sync::CancellationToken;
use tracing::{
    Event, Level, Metadata, Subscriber,
    instrument::WithSubscriber,
    span::{Attributes, Id, Record},
};

/// Runs `work` until it ends or logs a warning.
pub async fn until_warning(work: impl Future<Output = ()>) {
    let warned = CancellationToken::new();
    warned.run_until_cancelled(work.with_subscriber(Warnings(warned.clone()))).await;
}

/// Cancels its token at the first warning.
struct Warnings(CancellationToken);

impl Subscriber for Warnings {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event() && *metadata.level() == Level::WARN
    }

    fn event(&self, _: &Event<'_>) {
        self.0.cancel();
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}
