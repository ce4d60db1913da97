//! Answers of any size, in bounded memory and off the runtime's thread.
//!
//! A large response that is already in memory is encoded, or formatted as JSON, by a [`Builder`].
//!
//! A range of a million keys is one gRPC message. tonic would build it in memory and encode it on a thread that
//! also sends heartbeats. Instead, the handler builds a *skeleton*: the response, with one placeholder for each
//! list of pairs. The pairs are read and sent page by page, as fast as the client takes them.
//!
//! | file | job |
//! |---|---|
//! | `builder` | runs the jobs of all APIs on a few blocking threads |
//! | `encode` | encodes large gRPC messages there |
//! | `memory` | makes answers wait for memory |
//! | `splice` | finds the placeholders in an encoded skeleton |
//! | `body` | measures the pairs, and sends the gRPC message |

mod body;
mod builder;
pub mod encode;
pub mod memory;
mod splice;

use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use quorate_node::{Fetched, PairReader};
use quorate_store::state::Listing;
use quorate_types::{Error, KeyValue, TxnResult};
use tonic::{Response, Status, body::Body};

pub use self::builder::Builder;
use self::encode::Encoded;

/// The size of the pages that are read while an answer is sent.
pub const PAGE_BYTES: usize = 512 << 10;

/// A response whose pairs have yet to be read. It travels as an extension of an empty response.
#[derive(Clone)]
pub struct Answer {
    pub skeleton: Bytes,
    /// The encoded pair that stands for each listing.
    pub placeholder: Bytes,
    pub listings: Vec<Listing>,
    pub reader: Arc<PairReader>,
    /// Encodes pairs as the elements of a repeated field.
    encode: fn(u32, Vec<KeyValue>) -> Vec<u8>,
    status: Arc<dyn Fn(Error) -> Status + Send + Sync>,
}

impl Answer {
    /// Converts an error that has kept the pairs from being sent.
    pub fn failed(&self, error: Error) -> Status {
        (self.status)(self.reader.failed(error))
    }
}

/// Creates the response that `build` makes of the results. `P` is the API's message for a pair. `status` creates
/// the function that converts an error while the pairs are sent.
pub fn respond<P, M, S>(
    fetched: Fetched,
    build: impl FnOnce(TxnResult) -> Result<M, Error>,
    status: impl FnOnce() -> S,
) -> Result<Response<M>, Error>
where
    P: Message + From<KeyValue>,
    M: Message + Default,
    S: Fn(Error) -> Status + Send + Sync + 'static,
{
    let (results, reader) = match fetched {
        Fetched::Whole(result) => return build(result).map(Response::new),
        Fetched::Unread(results, reader) => (results, reader),
    };
    let listings: Vec<_> = results.listings().cloned().collect();
    let skeleton = build(results.with_pairs(listings.iter().map(|_| vec![placeholder()])))?;
    let mut response = Response::new(M::default());
    response.extensions_mut().insert(Answer {
        skeleton: skeleton.encode_to_vec().into(),
        placeholder: P::from(placeholder()).encode_to_vec().into(),
        listings,
        reader,
        encode: encode::<P>,
        status: Arc::new(status()),
    });
    Ok(response)
}

/// Replaces the body of a response that has an [`Answer`], or that comes from [`encode`]. Nothing is read until the body
/// is polled.
pub fn attach(mut response: http::Response<Body>) -> http::Response<Body> {
    if let Some(body) = response.extensions_mut().remove::<Encoded>().and_then(Encoded::take) {
        return response.map(|_| body);
    }

    match response.extensions().get::<Answer>().cloned() {
        Some(answer) => response.map(|_| body::of(answer)),
        None => response,
    }
}

/// Returns a pair whose encoding occurs nowhere else in a skeleton. A skeleton has no keys or values, its text is
/// UTF-8, and no number takes more than ten bytes.
fn placeholder() -> KeyValue {
    let (key, value) = (Bytes::from_static(&[0xff; 16]), Bytes::new());
    KeyValue { key, value, create_revision: 0, mod_revision: 0, version: 0, lease: 0 }
}

fn encode<P: Message + From<KeyValue>>(field: u32, pairs: Vec<KeyValue>) -> Vec<u8> {
    /// The most that the tags, lengths and numbers of a pair take.
    const OVERHEAD_BYTES_MAX: usize = 64;
    let bytes_max = pairs.iter().map(|kv| OVERHEAD_BYTES_MAX + kv.key.len() + kv.value.len()).sum();
    let mut encoded = Vec::with_capacity(bytes_max);
    pairs.into_iter().for_each(|pair| prost::encoding::message::encode(field, &P::from(pair), &mut encoded));
    encoded.shrink_to_fit();
    encoded
}
