//! Verifies and writes a backup as it arrives.

use std::{future::pending, time::Duration};

use bytes::{Bytes, BytesMut};
use futures::{
    StreamExt, TryStreamExt,
    stream::{BoxStream, Fuse},
};
use quorate_common::env::blocking;
use quorate_store::state::snapshot::SnapshotError;
use quorate_types::Error;
use tokio::{sync::mpsc, time::sleep};

use super::{SaveError, Sink, reader::PartReader};

/// The maximum number of received parts awaiting verification. Each is at most 1 MiB.
const UNVERIFIED_PARTS_MAX: usize = 4;

/// How often a part is received while the sink is busy. A member sends parts of 512 KiB, and ends a backup that is
/// read at less than 128 KiB per second for a minute. On a slow link, one upload takes longer than that minute.
const RECEIVE_INTERVAL: Duration = Duration::from_secs(4);

/// Writes the parts of a backup to `sink`, and returns the result of `verify`.
///
/// `verify` reads the parts as they are written. A file or an object appears only after verification
/// succeeds, and a stream gets its last part only then. After a failure, the location still has its previous
/// content, if any. If `stop` resolves first, the backup is abandoned, and the error contains the reason that
/// `stop` returned.
pub async fn save<T: Send + 'static>(
    parts: BoxStream<'static, Result<Bytes, Error>>,
    mut sink: Sink,
    verify: impl FnOnce(PartReader) -> Result<T, SnapshotError> + Send + 'static,
    stop: impl Future<Output = String>,
) -> Result<T, SaveError> {
    let written = tokio::select! {
        written = write(parts, &mut sink, verify) => written,
        reason = stop => Err(SaveError::Stopped(reason)),
    };
    match written {
        Ok(_) => sink.complete().await?,
        Err(_) => sink.abort().await,
    }
    written
}

async fn write<T: Send + 'static>(
    parts: BoxStream<'static, Result<Bytes, Error>>,
    sink: &mut Sink,
    verify: impl FnOnce(PartReader) -> Result<T, SnapshotError> + Send + 'static,
) -> Result<T, SaveError> {
    let (unverified, mut received) = mpsc::channel::<Bytes>(UNVERIFIED_PARTS_MAX);
    let verified = blocking(move || verify(PartReader::new(move || Ok(received.blocking_recv()))));
    let part_bytes = sink.part_bytes();
    let mut incoming = Incoming { parts: parts.fuse(), unverified, waiting: BytesMut::new() };
    while incoming.receive().await? {
        while incoming.waiting.len() > part_bytes {
            let part = incoming.waiting.split_to(part_bytes).freeze();
            tokio::select! {
                biased;
                written = sink.put(part) => written?,
                Err(error) = incoming.receive_slowly(part_bytes) => return Err(error.into()),
            }
        }
    }
    let Incoming { unverified, waiting, .. } = incoming;
    drop(unverified);
    let verified = verified.await.map_err(|panic| Error::Stopped(panic.to_string()))??;
    sink.put(waiting.freeze()).await?;
    Ok(verified)
}

/// The parts on their way from a member to the sink.
struct Incoming {
    parts: Fuse<BoxStream<'static, Result<Bytes, Error>>>,
    unverified: mpsc::Sender<Bytes>,
    /// The bytes that have been received, but not yet written.
    waiting: BytesMut,
}

impl Incoming {
    /// Receives one part. Returns false at the end, or if verification has failed. Cancelling it loses nothing.
    async fn receive(&mut self) -> Result<bool, Error> {
        let Ok(permit) = self.unverified.reserve().await else { return Ok(false) };
        let Some(part) = self.parts.try_next().await? else { return Ok(false) };
        self.waiting.extend_from_slice(&part);
        permit.send(part);
        Ok(true)
    }

    /// Receives just fast enough for the member, until `bytes_max` are waiting. Returns only after an error.
    async fn receive_slowly(&mut self, bytes_max: usize) -> Result<!, Error> {
        loop {
            sleep(RECEIVE_INTERVAL).await;
            if self.waiting.len() >= bytes_max || !self.receive().await? {
                return pending().await;
            }
        }
    }
}
