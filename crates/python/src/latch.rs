//! An event for which threads, greenlets and the tasks of any event loop can all wait.

use futures::FutureExt;
use pyo3::prelude::*;
use tokio_util::sync::CancellationToken;

use crate::{call::Call, fork::ProcessLocal};

/// Opens once, and then stays open.
#[pyclass(frozen)]
pub struct Latch(ProcessLocal<CancellationToken>);

#[pymethods]
impl Latch {
    #[new]
    fn new() -> Latch {
        Latch(ProcessLocal::new(CancellationToken::new()))
    }

    /// Opens the latch. In a forked child, this does nothing.
    fn open(&self) {
        if let Ok(token) = self.0.get() {
            token.cancel();
        }
    }

    fn opened(&self) -> PyResult<Call> {
        Ok(Call::new(self.0.get()?.clone().cancelled_owned().map(Ok)))
    }
}
