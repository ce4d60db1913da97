//! Formats a [large answer](crate::large) as JSON, page by page.

use bytes::Bytes;
use futures::{Stream, StreamExt, TryStreamExt, stream};
use http_body::Frame;
use http_body_util::StreamBody;
use prost::Message;
use prost_reflect::MessageDescriptor;
use quorate_store::state::Listing;
use quorate_types::KeyValue;
use tonic::{Status, body::Body};

use super::json;
use crate::{
    etcd::mvccpb,
    large::{Answer, PAGE_BYTES},
};

/// Returns the text of an answer whose message has the type `descriptor`.
pub fn body(answer: Answer, descriptor: MessageDescriptor) -> Result<Body, Status> {
    let pair = descriptor.parent_pool().get_message_by_name("mvccpb.KeyValue");
    let pair = pair.ok_or_else(|| Status::internal("there is no descriptor for pairs"))?;

    // The skeleton has a placeholder for each listing. Cut its text there, and send the pairs between the pieces.
    let skeleton = json::format(descriptor, &answer.skeleton)?;
    let placeholder = json::format(pair.clone(), &answer.placeholder)?;
    let texts: Vec<_> = skeleton.split(&placeholder).map(|text| Bytes::from(text.to_owned())).collect();

    let listings = answer.listings.clone().into_iter().map(Some).chain([None]);
    let chunks = stream::iter(texts.into_iter().zip(listings)).flat_map(move |(text, listing)| {
        let pages = listing.map(|listing| pages(answer.clone(), listing, pair.clone()));
        stream::iter([Ok(text)]).chain(stream::iter(pages).flatten())
    });
    Ok(Body::new(StreamBody::new(chunks.map_ok(Frame::data))))
}

/// Streams the pairs of a listing, separated by commas.
fn pages(
    answer: Answer,
    listing: Listing,
    pair: MessageDescriptor,
) -> impl Stream<Item = Result<Bytes, Status>> {
    stream::try_unfold((answer, listing, pair), |(answer, mut listing, pair)| async move {
        if listing.left() == 0 {
            return Ok(None);
        }

        let descriptor = pair.clone();
        let page =
            answer.reader.page(&mut listing, PAGE_BYTES, move |pairs| format(&descriptor, pairs)).await;
        let mut text = page.map_err(|error| answer.failed(error))??;

        // JSON allows no comma after the last pair.
        if listing.left() == 0 {
            text.pop();
        }
        Ok(Some((Bytes::from(text), (answer, listing, pair))))
    })
}

/// Formats pairs, each followed by a comma.
fn format(descriptor: &MessageDescriptor, pairs: Vec<KeyValue>) -> Result<String, Status> {
    let encoded = pairs.into_iter().map(|pair| mvccpb::KeyValue::from(pair).encode_to_vec());
    encoded.map(|pair| Ok(json::format(descriptor.clone(), &pair)? + ",")).collect()
}
