//! `mirror`.

use bytes::Bytes;
use quorate_types::{Error, KeyRange, Level};

use super::answer::Answer;
use crate::{Mirror, api::Api};

/// The default memory limit of a mirror.
const BYTES_MAX: usize = 256 << 20;

/// Copies a prefix into memory. Returned by [`Client::mirror`](crate::Client::mirror).
#[must_use = "a request is sent when it is awaited"]
#[derive(Clone, Debug)]
pub struct MirrorRequest<'a, A> {
    api: &'a A,
    keys: KeyRange,
    bytes_max: usize,
    level: Level,
}

impl<'a, A> MirrorRequest<'a, A> {
    pub(super) fn new(api: &'a A, prefix: Bytes) -> Self {
        MirrorRequest {
            api,
            keys: KeyRange::prefix(prefix),
            bytes_max: BYTES_MAX,
            level: Level::Linearizable,
        }
    }

    /// Sets the consistency level of the first copy. Default: [`Level::Linearizable`].
    ///
    /// With [`Level::Eventual`], a mirror opens from a member's own disk even without a quorum. It is then not
    /// [in contact](Mirror::is_in_contact), and catches up once the cluster is back.
    pub fn at(mut self, level: Level) -> Self {
        self.level = level;
        self
    }

    /// Sets how much memory the copy may take: its keys and values, and 256 bytes for each pair. Default: 256 MiB. While
    /// the mirror reads all keys again, as after a compaction, it has two copies.
    pub fn bytes_max(mut self, bytes_max: usize) -> Self {
        self.bytes_max = bytes_max;
        self
    }
}

impl<'a, A: Api> IntoFuture for MirrorRequest<'a, A> {
    type Output = Result<Mirror, Error>;
    type IntoFuture = Answer<'a, Mirror>;

    fn into_future(self) -> Self::IntoFuture {
        Mirror::start(self.api.shared_backend(), self.keys, self.bytes_max, self.level)
    }
}
