//! Mirrors and their snapshots. The pairs stay in Rust, and Python gets copies only of those that it reads.

use std::{sync::Arc, time::Duration};

use futures::FutureExt;
use parking_lot::Mutex;
use pyo3::{prelude::*, types::PyBytes};
use quorate::{Bytes, Revision};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::{
    answers::Answer, arguments::Arg, call::Call, error::CallError, fork::ProcessLocal, worker::Worker,
};

/// Python's handle for a mirror.
#[pyclass(frozen)]
pub struct Mirror(ProcessLocal<Arc<Inner>>);

struct Inner {
    /// Remembers which change Python has seen. Closing empties it, which frees the copy.
    mirror: Arc<Mutex<Option<quorate::Mirror>>>,
    stop: CancellationToken,
    _stop_on_drop: DropGuard,
    /// Keeps the store open for a program that holds only the mirror.
    worker: Arc<Worker>,
}

impl Inner {
    fn open(&self) -> Result<quorate::Mirror, CallError> {
        self.mirror.lock().clone().filter(|_| !self.stop.is_cancelled()).ok_or(CallError::MirrorClosed)
    }
}

impl Mirror {
    pub fn new(worker: Arc<Worker>, mirror: quorate::Mirror) -> Mirror {
        let (mirror, stop) = (Arc::new(Mutex::new(Some(mirror))), worker.closing().child_token());
        // The mirror holds a handle of its store, which would keep the data directory of a closed member locked.
        let to_empty = mirror.clone();
        worker.spawn(stop.clone().cancelled_owned().map(move |()| drop(to_empty.lock().take())).boxed());
        let _stop_on_drop = stop.clone().drop_guard();
        Mirror(ProcessLocal::new(Arc::new(Inner { mirror, stop, _stop_on_drop, worker })))
    }
}

#[pymethods]
impl Mirror {
    fn snapshot(&self) -> PyResult<Snapshot> {
        Ok(Snapshot(self.0.get()?.open()?.snapshot()))
    }

    /// A change counts as seen only in the poll that returns it, so a wait that is cancelled loses nothing.
    fn changed(&self) -> PyResult<Call> {
        let inner = self.0.get()?.clone();
        let mut mirror = inner.open()?;
        Ok(Call::new(async move {
            let changed = inner.stop.run_until_cancelled(mirror.changed()).await;
            let snapshot =
                changed.filter(|_| !inner.stop.is_cancelled()).ok_or(CallError::MirrorClosed)??;
            if let Some(seen) = inner.mirror.lock().as_mut() {
                *seen = mirror;
            }
            Ok(Snapshot(snapshot))
        }))
    }

    fn sync(&self) -> PyResult<Call> {
        let inner = self.0.get()?;
        let mirror = inner.open()?;
        Ok(inner.worker.read(async move { mirror.sync().await.map(Snapshot) }.boxed()))
    }

    fn age(&self) -> PyResult<f64> {
        let age = self.0.get()?.open()?.age();
        Ok(if age == Duration::MAX { f64::INFINITY } else { age.as_secs_f64() })
    }

    fn is_in_contact(&self) -> bool {
        self.0.get().and_then(|inner| inner.open()).is_ok_and(|mirror| mirror.is_in_contact())
    }

    fn close(&self) {
        if let Ok(inner) = self.0.get() {
            inner.stop.cancel();
            inner.mirror.lock().take();
        }
    }
}

/// The keys of a mirror at one revision. It has no mutex and no task, so a forked child can read it.
#[pyclass(frozen)]
pub struct Snapshot(quorate::Snapshot);

#[pymethods]
impl Snapshot {
    fn revision(&self) -> Revision {
        self.0.revision()
    }

    fn count(&self) -> usize {
        self.0.len()
    }

    fn keys<'py>(&self, py: Python<'py>) -> Vec<Bound<'py, PyBytes>> {
        self.0.iter().map(|pair| PyBytes::new(py, &pair.key)).collect()
    }

    fn value<'py>(&self, py: Python<'py>, key: Arg<Bytes>) -> Option<Bound<'py, PyBytes>> {
        self.0.value(key.0).map(|value| PyBytes::new(py, value))
    }

    fn pair(&self, py: Python<'_>, key: Arg<Bytes>) -> PyResult<Py<PyAny>> {
        self.0.get(key.0).cloned().into_python(py)
    }
}
