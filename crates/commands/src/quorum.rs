//! Notices that a cluster has lost its quorum. A watch does not: it needs only one member, and merely falls silent.

use std::{pin::pin, time::Duration};

use futures::{Stream, StreamExt, stream};
use quorate_client::Client;
use quorate_types::{CallOptions, Error, ErrorClass, KeyRange};
use tokio::time::sleep;

use crate::{Source, note};

const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The timeout of each of a check's two reads. Together they outlast an election.
const READ_TIMEOUT: Duration = Duration::from_millis(2500);

/// Yields whether a quorum answers, and then each change of that. The user must be allowed to read `keys`.
pub fn changes(client: Client, keys: KeyRange) -> impl Stream<Item = Result<(), Error>> + Send {
    let source =
        Source { client, options: CallOptions { timeout: Some(READ_TIMEOUT), ..CallOptions::default() } };
    stream::unfold((source, keys, None), |(source, keys, had_quorum)| async move {
        loop {
            if had_quorum.is_some() {
                sleep(CHECK_INTERVAL).await;
            }

            let answer = check(&source, &keys).await;
            let has_quorum = Some(answer.is_ok());
            if has_quorum != had_quorum {
                return Some((answer, (source, keys, has_quorum)));
            }
        }
    })
}

/// Runs `work`, which follows the changes to `keys`, and says on standard error when the quorum is lost or back.
pub(crate) async fn warn_during<T>(client: Client, keys: KeyRange, work: impl Future<Output = T>) -> T {
    let mut work = pin!(work);
    let mut changes = pin!(changes(client, keys));
    let mut has_warned = false;

    loop {
        let change = tokio::select! {
            outcome = &mut work => return outcome,
            Some(change) = changes.next() => change,
        };
        match change {
            Ok(()) if has_warned => note("a quorum answers again"),
            Ok(()) => {}
            Err(error) => {
                has_warned = true;
                note(format_args!(
                    "warning: no quorum answers, so changes may not arrive until one does: {error}"
                ));
            }
        }
    }
}

/// Reads twice before it fails, because one read also times out if this process was stopped or blocked.
async fn check(source: &Source, keys: &KeyRange) -> Result<(), Error> {
    match read(source, keys).await {
        Ok(()) => Ok(()),
        Err(_) => read(source, keys).await,
    }
}

/// A rejection, such as an overload or a missing permission, is no evidence of a lost quorum.
async fn read(source: &Source, keys: &KeyRange) -> Result<(), Error> {
    match source.touch(keys, 0).await {
        Err(error) if error.is_outage(true) => Err(error),
        _ => Ok(()),
    }
}
