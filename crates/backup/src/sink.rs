//! Takes the parts of a backup: a new file, a stream, or an upload to an object store.

use std::{
    fs::File,
    io::{self, Write},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use tokio::time::timeout;

use super::{
    Location, SaveError, StorageError,
    local::{self, Destination, Staging},
    location::{Place, on_disk},
    object::Upload,
};

/// The name that stands for standard output.
const STANDARD_OUTPUT: &str = "-";

/// The part size for multipart uploads. Object stores accept up to 10,000 parts, so a backup can be
/// up to 156 GiB. About one part is held in memory, and two on a slow link.
const UPLOAD_PART_BYTES: usize = 16 << 20;

/// The part size for files and streams. Each part is fsynced, because one large fsync would stall the log
/// of a member on the same disk.
const LOCAL_PART_BYTES: usize = 512 << 10;

/// How long to wait for the removal of an incomplete backup. The store may be unreachable.
const ABORT_TIME_MAX: Duration = Duration::from_secs(10);

/// A location that is open for writing. Pass it to `save`, or call [`Sink::abort`].
pub struct Sink {
    kind: Kind,
    location: Location,
}

enum Kind {
    File(Arc<File>, Staging),
    Stream(Arc<File>),
    Upload(Upload),
}

impl Sink {
    /// Begins a new file or object at `location`. It does not follow a link, which anyone who can write to a
    /// shared directory could have put there.
    pub async fn create(location: &Location) -> Result<Sink, StorageError> {
        let kind = match &location.place {
            Place::Local(path) => Kind::file(path.clone()).await,
            Place::Object(object) => Upload::begin(object).await.map(Kind::Upload),
        };
        Ok(Sink { kind: kind.map_err(|why| location.error("write", why))?, location: location.clone() })
    }

    /// Opens a location that the user has named. `-`, pipes and devices get a stream. A link is kept, and the
    /// file that it leads to is replaced.
    ///
    /// # Errors
    /// [`SaveError::Unsuitable`] for a directory or a terminal.
    pub async fn open(location: &Location) -> Result<Sink, SaveError> {
        let failed = |why| location.error("write", why);
        let destination = match (location.shown.rsplit('/').next(), location.place.clone()) {
            _ if location.shown == STANDARD_OUTPUT => Destination::standard_output(),
            (Some("" | "." | ".."), _) => Ok(Destination::Unsuitable(Destination::DIRECTORY)),
            (_, Place::Local(path)) => on_disk(move || Destination::of(&path)).await,
            (_, Place::Object(_)) => return Ok(Sink::create(location).await?),
        };
        let kind = match destination.map_err(failed)? {
            Destination::File(path) => Kind::file(path).await.map_err(failed)?,
            Destination::Stream(file) => Kind::Stream(file.into()),
            Destination::Unsuitable(why) => {
                return Err(SaveError::Unsuitable { location: location.to_string(), why });
            }
        };
        Ok(Sink { kind, location: location.clone() })
    }

    /// Whether the backup goes to standard output, under whatever name. Nothing else may be printed there.
    pub fn is_standard_output(&self) -> bool {
        matches!(&self.kind, Kind::Stream(file) if local::is_standard_output(file))
    }

    /// The size of each part but the last.
    pub(super) fn part_bytes(&self) -> usize {
        if matches!(self.kind, Kind::Upload(_)) { UPLOAD_PART_BYTES } else { LOCAL_PART_BYTES }
    }

    pub(super) async fn put(&mut self, part: Bytes) -> Result<(), StorageError> {
        let written = match &mut self.kind {
            Kind::File(file, _) | Kind::Stream(file) => {
                let mut file = file.clone();
                on_disk(move || file.write_all(&part).and_then(|()| local::sync(&file))).await
            }
            Kind::Upload(upload) => upload.put(part).await,
        };
        written.map_err(|why| self.location.error("write", why))
    }

    /// Makes the backup appear at its location.
    pub(super) async fn complete(self) -> Result<(), StorageError> {
        let completed = match self.kind {
            Kind::File(file, staging) => on_disk(move || staging.publish(file)).await,
            Kind::Stream(_) => Ok(()),
            Kind::Upload(mut upload) => {
                let completed = upload.complete().await;
                if completed.is_err() {
                    Kind::Upload(upload).abort().await;
                }
                completed
            }
        };
        completed.map_err(|why| self.location.error("write", why))
    }

    /// Removes what has been written, except from a stream.
    pub async fn abort(self) {
        self.kind.abort().await;
    }
}

impl Kind {
    async fn file(path: PathBuf) -> io::Result<Kind> {
        let (staging, file) = on_disk(move || Staging::begin(path)).await?;
        Ok(Kind::File(file.into(), staging))
    }

    /// Ignores errors, because the caller has a more important one to report.
    async fn abort(self) {
        let aborting = async {
            match self {
                Kind::Upload(upload) => upload.abort().await,
                local => {
                    on_disk(move || {
                        drop(local);
                        Ok(())
                    })
                    .await
                }
            }
        };
        let _ = timeout(ABORT_TIME_MAX, aborting).await;
    }
}
