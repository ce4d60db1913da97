//! The types that requests accept as keys and values.

use bytes::{Bytes, BytesMut};

/// A key or a value, either owned or borrowed.
///
/// An owned `String`, `Vec<u8>` or [`Bytes`] is moved into the request. A reference, such as `&str`, `&String` or
/// `&[u8]`, is copied, so pass a large value by ownership.
///
/// ```
/// # use quorate_types as quorate;
/// use quorate::Op;
///
/// fn book(seat: &str, guest: Vec<u8>) -> Op {
///     Op::put(seat, guest)
/// }
/// ```
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be used as a key or a value",
    note = "pass text or bytes, owned or borrowed. For other values, use `store.typed::<T>()`"
)]
pub trait IntoBytes {
    /// Converts the key or value into the bytes that are stored.
    fn into_bytes(self) -> Bytes;
}

macro_rules! moved {
    ($($owned:ty),*) => {$(
        impl IntoBytes for $owned {
            fn into_bytes(self) -> Bytes {
                self.into()
            }
        }
    )*};
}

moved!(Bytes, BytesMut, String, Vec<u8>, Box<[u8]>);

impl<const N: usize> IntoBytes for [u8; N] {
    fn into_bytes(self) -> Bytes {
        bytes(self)
    }
}

impl<T: AsRef<[u8]> + ?Sized> IntoBytes for &T {
    fn into_bytes(self) -> Bytes {
        bytes(self)
    }
}

/// Copies borrowed text or bytes, for a field of the type [`Bytes`].
///
/// ```
/// # use quorate_types as quorate;
/// use quorate::{Put, bytes};
///
/// fn book(seat: &str, guest: &[u8]) -> Put {
///     Put { key: bytes(seat), value: bytes(guest), ..Put::default() }
/// }
/// ```
pub fn bytes(borrowed: impl AsRef<[u8]>) -> Bytes {
    Bytes::copy_from_slice(borrowed.as_ref())
}
