use flate2::{Compression, write::GzEncoder};
use proptest::{collection::vec, prelude::*};
use tonic::Code;

use super::*;

const MIB: usize = 1 << 20;

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes).expect("written");
    encoder.finish().expect("finished")
}

fn message(flag: u8, bytes: &[u8]) -> Vec<u8> {
    [&[flag][..], &(bytes.len() as u32).to_be_bytes(), bytes].concat()
}

/// Returns what a service reads of a request that arrives in frames of `frame_bytes`.
fn read(sent: &[u8], frame_bytes: usize, memory: &Arc<CallMemory>) -> Result<Bytes, Status> {
    let frame = |bytes| Ok::<_, Status>(Frame::data(Bytes::copy_from_slice(bytes)));
    let frames: Vec<_> = sent.chunks(frame_bytes).map(frame).collect();
    let body = Body::new(StreamBody::new(stream::iter(frames)));
    let mut request = Request::post("/call").header(ENCODING, "gzip").body(body).expect("a request");
    decompress(&mut request, memory, MIB);
    Ok(futures::executor::block_on(request.into_body().collect())?.to_bytes())
}

#[test]
fn a_message_is_charged_with_its_decompressed_size() {
    let (memory, sent) = (CallMemory::unlimited(), message(COMPRESSED, &gzip(&vec![0; MIB])));
    let before = memory.charged_bytes();
    assert_eq!(read(&sent.repeat(2), 1000, &memory).expect("at the limit").len(), 2 * (HEADER_BYTES + MIB));
    assert_eq!(memory.charged_bytes() - before, MIB);

    let refused = read(&sent, 1000, &CallMemory::limited(MIB)).expect_err("beyond the budget");
    assert!(refused.message().starts_with("overloaded: limits.test"), "{refused}");
}

#[test]
fn decompression_stops_at_the_limit() {
    let (memory, bomb) = (CallMemory::unlimited(), gzip(&vec![0; MIB]).repeat(100));
    let refused = read(&message(COMPRESSED, &bomb), 1000, &memory).expect_err("too large");
    assert!(refused.message().contains("limits.request_bytes_max"), "{refused}");
    assert!(memory.charged_bytes() < 2 * MIB, "{} bytes", memory.charged_bytes());
}

#[test]
fn an_incomplete_message_is_refused() {
    let whole = gzip(b"greeting");
    let cut = (0..whole.len()).map(|length| message(COMPRESSED, &whole[..length]));
    for sent in cut.chain([vec![COMPRESSED], message(COMPRESSED, &whole)[..9].to_vec()]) {
        let refused = read(&sent, 3, &CallMemory::unlimited()).expect_err("incomplete");
        assert_eq!(refused.code(), Code::InvalidArgument, "{refused}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// A message of no parts is sent plain. The others consist of one gzip member for each part.
    #[test]
    fn messages_arrive_whole(messages in vec(vec(vec(any::<u8>(), 0..99), 0..3), 0..5), frame_bytes in 1..300_usize) {
        let encode = |parts: &Vec<Vec<u8>>| {
            message(u8::from(!parts.is_empty()), &parts.iter().flat_map(|part| gzip(part)).collect::<Vec<_>>())
        };
        let sent: Vec<u8> = messages.iter().flat_map(encode).collect();
        let plain: Vec<u8> = messages.iter().flat_map(|parts| message(0, &parts.concat())).collect();
        prop_assert_eq!(read(&sent, frame_bytes, &CallMemory::unlimited()).expect("valid"), plain);
    }

    #[test]
    fn damage_never_changes_a_message(plain in vec(0..4_u8, 0..200), at: prop::sample::Index, byte: u8) {
        let mut damaged = gzip(&plain);
        *at.get_mut(&mut damaged) = byte;
        match read(&message(COMPRESSED, &damaged), 64, &CallMemory::unlimited()) {
            Ok(read) => prop_assert_eq!(read, message(0, &plain)),
            Err(refused) => prop_assert_eq!(refused.code(), Code::InvalidArgument),
        }
    }
}
