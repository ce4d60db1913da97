//! The cause that openraft stores in its errors.

use std::{error::Error, fmt, io, sync::Arc};

use openraft::errors::ErrorSource;
use quorate_store::io_error_in;

/// The text of an error, and the kind of the I/O error behind it. openraft's default type keeps only the text, so a
/// member could not tell a full disk from damaged data.
#[derive(Clone, Debug)]
pub struct Cause(Arc<io::Error>);

impl ErrorSource for Cause {
    fn from_error<E: Error + 'static>(error: &E) -> Cause {
        let kind = io_error_in(error).map_or(io::ErrorKind::Other, io::Error::kind);
        Cause(Arc::new(io::Error::new(kind, error.to_string())))
    }

    fn from_string(text: impl ToString) -> Cause {
        Cause(Arc::new(io::Error::other(text.to_string())))
    }
}

impl Error for Cause {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        Some(&*self.0)
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        self.0.fmt(formatter)
    }
}

impl PartialEq for Cause {
    fn eq(&self, other: &Cause) -> bool {
        self.0.kind() == other.0.kind() && self.to_string() == other.to_string()
    }
}

impl Eq for Cause {}

#[test]
fn a_full_disk_is_still_recognized_after_it_has_stopped_raft() {
    use openraft::{StorageError, errors::Fatal};
    use quorate_store::{state::Corruption, storage::EngineError};

    let full = EngineError::Io { what: "write".into(), error: io::ErrorKind::StorageFull.into() };
    let cause = Cause::from_error(&io::Error::other(Corruption::Engine(full)));
    let fatal = Fatal::<crate::types::TypeConfig>::from(StorageError::write(cause));

    assert_eq!(io_error_in(&fatal).map(io::Error::kind), Some(io::ErrorKind::StorageFull));
}
