//! Sends a large answer as one gRPC message.
//!
//! A message begins with its length, so the pairs are measured first. The pages that this reads are kept while the
//! member has memory to spare. The others are read again when they are due.

use std::{collections::VecDeque, iter};

use bytes::Bytes;
use futures::{StreamExt, TryFutureExt, stream};
use http::HeaderMap;
use http_body::Frame;
use http_body_util::StreamBody;
use quorate_store::state::Listing;
use quorate_types::{Error, Limit};
use tokio::sync::OwnedSemaphorePermit;
use tonic::{Status, body::Body};

use super::{
    Answer, PAGE_BYTES,
    splice::{Piece, splice},
};

/// The maximum size of an answer. gRPC's libraries accept no larger message, and etcd sends none.
const ANSWER_BYTES_MAX: usize = 2047 << 20;

/// The size of the pages that are read to measure an answer. The larger a page, the more of its records share
/// a block.
const MEASURED_PAGE_BYTES: usize = 4 << 20;

pub fn of(answer: Answer) -> Body {
    let failing = answer.clone();
    let chunks = Message::measure(answer)
        .map_ok(|message| stream::try_unfold(message, Message::next_chunk))
        .try_flatten_stream()
        .boxed();
    let frames = stream::unfold(Some((chunks, failing)), |sending| async {
        let (mut chunks, answer) = sending?;
        Some(match chunks.next().await {
            Some(Ok(chunk)) => (Ok(Frame::data(chunk)), Some((chunks, answer))),
            Some(Err(error)) => (trailers(&answer.failed(error)), None),
            None => (trailers(&Status::ok("")), None),
        })
    });
    Body::new(StreamBody::new(frames))
}

pub fn trailers(status: &Status) -> Result<Frame<Bytes>, Status> {
    let mut trailers = HeaderMap::new();
    status.add_header(&mut trailers)?;
    Ok(Frame::trailers(trailers))
}

/// The encoded pairs of one listing.
#[derive(Clone)]
struct Pairs {
    field: u32,
    bytes: usize,
    /// The first pages of the listing, which stay in memory after it was measured.
    kept: VecDeque<Bytes>,
    /// The pairs after the kept pages, which must be read again.
    rest: Listing,
}

/// A page that counts against the member's memory for kept pages.
struct Kept {
    page: Vec<u8>,
    _permit: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for Kept {
    fn as_ref(&self) -> &[u8] {
        &self.page
    }
}

impl Pairs {
    /// Measures a listing. `before` is the size of the answer so far.
    async fn measure(answer: &Answer, listing: &Listing, field: u32, before: usize) -> Result<Pairs, Error> {
        let mut pairs = Pairs { field, bytes: 0, kept: VecDeque::new(), rest: listing.clone() };
        let (mut unmeasured, encode) = (listing.clone(), answer.encode);
        while unmeasured.left() > 0 {
            let follows_kept = unmeasured.is_same(&pairs.rest);
            let page = answer
                .reader
                .page(&mut unmeasured, MEASURED_PAGE_BYTES, move |page| encode(field, page))
                .await?;
            pairs.bytes += page.len();
            check_size(before + pairs.bytes)?;
            if follows_kept && let Some(permit) = answer.reader.keep(page.len()) {
                pairs.kept.push_back(Bytes::from_owner(Kept { page, _permit: permit }));
                pairs.rest = unmeasured.clone();
            }
        }
        Ok(pairs)
    }

    async fn next_chunk(&mut self, answer: &Answer) -> Result<Option<Bytes>, Error> {
        if let Some(mut page) = self.kept.pop_front() {
            if page.len() > PAGE_BYTES {
                self.kept.push_front(page.split_off(PAGE_BYTES));
            }
            return Ok(Some(page));
        }
        if self.rest.left() == 0 {
            return Ok(None);
        }
        let (field, encode) = (self.field, answer.encode);
        Ok(Some(
            answer.reader.page(&mut self.rest, PAGE_BYTES, move |page| encode(field, page)).await?.into(),
        ))
    }
}

/// The parts of a response that have yet to be sent.
struct Message {
    answer: Answer,
    pieces: VecDeque<Piece>,
    /// One element for each [`Piece::Pairs`].
    pairs: VecDeque<Pairs>,
}

impl Message {
    async fn measure(answer: Answer) -> Result<Message, Error> {
        let pieces = |sizes: &mut dyn Iterator<Item = usize>| {
            splice(&answer.skeleton, &answer.placeholder, sizes)
                .map_err(|error| Error::Protocol(error.to_string()))
        };
        let field = |piece| if let Piece::Pairs { field, .. } = piece { Some(field) } else { None };
        let fields: Vec<_> = pieces(&mut iter::empty())?.into_iter().filter_map(field).collect();
        let (mut all, mut bytes) = (VecDeque::<Pairs>::new(), 0);
        for (listing, field) in answer.listings.iter().zip(fields) {
            let same = answer
                .listings
                .iter()
                .zip(&all)
                .find(|(other, pairs)| other.is_same(listing) && pairs.field == field);
            let pairs = match same.map(|(_, pairs)| pairs.clone()) {
                Some(pairs) => pairs,
                None => Pairs::measure(&answer, listing, field, bytes).await?,
            };
            bytes += pairs.bytes;
            check_size(bytes)?;
            all.push_back(pairs);
        }
        let mut pieces = VecDeque::from(pieces(&mut all.iter().map(|pairs| pairs.bytes))?);
        let length = pieces.iter().map(Piece::bytes).sum::<usize>() as u32;
        // The prefix of a gRPC message says that it is not compressed, and how long it is.
        pieces.push_front(Piece::Encoded([&[0][..], &length.to_be_bytes()].concat().into()));
        Ok(Message { answer, pieces, pairs: all })
    }

    async fn next_chunk(mut self) -> Result<Option<(Bytes, Message)>, Error> {
        while let Some(piece) = self.pieces.pop_front() {
            if let Piece::Encoded(encoded) = piece {
                return Ok(Some((encoded, self)));
            }
            if let Some(mut pairs) = self.pairs.pop_front()
                && let Some(chunk) = pairs.next_chunk(&self.answer).await?
            {
                self.pieces.push_front(piece);
                self.pairs.push_front(pairs);
                return Ok(Some((chunk, self)));
            }
        }
        Ok(None)
    }
}

fn check_size(bytes: usize) -> Result<(), Error> {
    if bytes <= ANSWER_BYTES_MAX {
        Ok(())
    } else {
        Err(Error::too_large(Limit::AnswerBytes, ANSWER_BYTES_MAX, bytes))
    }
}
