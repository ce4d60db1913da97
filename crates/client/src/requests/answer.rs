//! The type that all requests share.

use std::pin::Pin;

use quorate_types::Error;

/// The future that a request turns into when awaited.
pub(super) type Answer<'a, T, E = Error> = Pin<Box<dyn Future<Output = Result<T, E>> + Send + 'a>>;
