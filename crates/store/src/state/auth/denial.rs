//! Why a caller is refused.

use bytes::Bytes;
use quorate_types::{Error, KeyRange, LeaseId, Refusal, error::printable};

use crate::state::format::codec::{Input, Malformed, put_bytes, put_varint};

/// A denial keeps this much of a key, which is more than an error message shows.
const KEY_BYTES_MAX: usize = 128;

/// Why a caller is refused. It repeats only what the request said, so it reveals nothing. Sessions store it, so
/// it holds no text: a better wording must not change the state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Denial {
    NoCredentials,
    InvalidToken,
    /// A certificate names a user that does not exist.
    UnknownUser,
    NotRoot,
    Keys {
        is_write: bool,
        start: Bytes,
        is_range: bool,
    },
    Lease(LeaseId),
    /// An update of the users or roles does not fit the present ones.
    Update(Refusal),
}

impl Denial {
    pub(super) fn key(is_write: bool, key: &[u8]) -> Denial {
        Denial::Keys { is_write, start: shortened(key), is_range: false }
    }

    pub(super) fn keys(is_write: bool, keys: &KeyRange) -> Denial {
        Denial::Keys { is_write, start: shortened(&keys.start), is_range: keys.single().is_none() }
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Denial::NoCredentials => out.push(1),
            Denial::InvalidToken => out.push(2),
            Denial::UnknownUser => out.push(3),
            Denial::NotRoot => out.push(4),
            Denial::Keys { is_write, start, is_range } => {
                out.extend([5, u8::from(*is_write), u8::from(*is_range)]);
                put_bytes(out, start);
            }
            Denial::Lease(lease) => {
                out.push(6);
                put_varint(out, *lease);
            }
            Denial::Update(refusal) => {
                out.push(7);
                put_bytes(out, refusal.name().as_bytes());
            }
        }
    }

    pub(crate) fn decode(input: &mut Input) -> Result<Denial, Malformed> {
        Ok(match input.u8()? {
            1 => Denial::NoCredentials,
            2 => Denial::InvalidToken,
            3 => Denial::UnknownUser,
            4 => Denial::NotRoot,
            5 => Denial::Keys { is_write: input.flag()?, is_range: input.flag()?, start: input.bytes()? },
            6 => Denial::Lease(input.varint()?),
            7 => {
                let name = input.bytes()?;
                let known = Refusal::ALL.iter().find(|refusal| refusal.name() == name);
                Denial::Update(*known.ok_or(Malformed::NEWER)?)
            }
            _ => return Err(Malformed::NEWER),
        })
    }
}

fn shortened(key: &[u8]) -> Bytes {
    Bytes::copy_from_slice(&key[..key.len().min(KEY_BYTES_MAX)])
}

impl From<Denial> for Error {
    fn from(denial: Denial) -> Error {
        let denied = |why: &str| Refusal::PermissionDenied.because(why);
        match denial {
            Denial::NoCredentials => {
                Refusal::NoCredentials.because("log in as a user, or present a client certificate")
            }
            Denial::InvalidToken => Refusal::InvalidToken.because("log in again"),
            Denial::UnknownUser => denied("no user has the name that is in the client certificate"),
            Denial::NotRoot => denied("this needs the role root"),
            Denial::Keys { is_write, start, is_range } => {
                let action = if is_write { "write" } else { "read" };
                let keys = if is_range { "all of the range from" } else { "the key" };
                denied(&format!("the user has no role that may {action} {keys} {}", printable(&start)))
            }
            Denial::Lease(lease) => denied(&format!(
                "lease {lease} is another user's, or has keys outside the user's permissions"
            )),
            Denial::Update(refusal) => refusal.into(),
        }
    }
}
