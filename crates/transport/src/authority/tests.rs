//! Encodes random requests in every way that HTTP/2 allows, and lets `h2` decode the edited bytes.

use std::collections::VecDeque;

use proptest::{collection::vec, prelude::*, sample::select};
use tokio::io::{AsyncReadExt, join, sink};

use super::{
    fields::{AUTHORITY, AUTHORITY_HUFFMAN, write_integer},
    frames::{BLOCK_BYTES_MAX, CONTINUATION, END_HEADERS, END_STREAM, HEADERS, Head, PADDED, PRIORITY},
    *,
};

/// The preface, and an empty SETTINGS frame.
const GREETING: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
const DATA: u8 = 0;

const AUTHORITIES: [&[u8]; 8] = [
    b"member:7401",
    b"a:1,b:2,c:3",
    b"[::1]:1,[::1]:2",
    b"#initially=[http://a:1;http://b:2]",
    b"tmp%2Fetcd.sock",
    b"/run/etcd.sock",
    b"\xff \0",
    b"",
];

/// Delivers bytes in reads of the given sizes, in turn.
struct Trickle {
    bytes: VecDeque<u8>,
    sizes: VecDeque<usize>,
}

impl AsyncRead for Trickle {
    fn poll_read(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.sizes.rotate_left(1);
        let count = self.sizes[0].min(buf.remaining()).min(self.bytes.len());
        buf.put_slice(&self.bytes.drain(..count).collect::<Vec<_>>());
        Poll::Ready(Ok(()))
    }
}

/// Returns what a member reads of `bytes`, if they arrive in reads of `sizes`.
fn edited(bytes: &[u8], sizes: &[usize]) -> io::Result<Vec<u8>> {
    let trickle = Trickle { bytes: bytes.to_vec().into(), sizes: sizes.to_vec().into() };
    let mut edited = Vec::new();
    futures::executor::block_on(WithoutAuthority::new(trickle).read_to_end(&mut edited))?;
    Ok(edited)
}

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    [&Head { length: payload.len(), kind, flags, stream }.to_bytes(), payload].concat()
}

/// How a field is encoded, as far as the table allows it.
#[derive(Clone, Copy, Debug)]
struct Style {
    /// The first byte of a literal: added to the table, not added, or never to be added.
    tag: u8,
    refers_to_field: bool,
    refers_to_name: bool,
    is_huffman: bool,
}

type Field = (Vec<u8>, Vec<u8>);

/// An HPACK encoder that evicts fields as RFC 7541 prescribes.
struct Encoder {
    table: VecDeque<Field>,
    table_bytes_max: usize,
}

impl Encoder {
    fn evict(&mut self) {
        let bytes = |(name, value): &Field| 32 + name.len() + value.len();
        while self.table.iter().map(bytes).sum::<usize>() > self.table_bytes_max {
            self.table.pop_back();
        }
    }

    fn resize(&mut self, bytes_max: usize, out: &mut Vec<u8>) {
        write_integer(0x20, 0x1f, bytes_max, out);
        self.table_bytes_max = bytes_max;
        self.evict();
    }

    fn index(&self, matches: impl Fn(&Field) -> bool) -> Option<usize> {
        let dynamic = self.table.iter().rposition(&matches).map(|age| 62 + age);
        dynamic.or(matches(&(AUTHORITY.to_vec(), Vec::new())).then_some(1))
    }

    fn encode(&mut self, field: &Field, style: Style, out: &mut Vec<u8>) {
        if let Some(index) = self.index(|known| style.refers_to_field && known == field) {
            return write_integer(0x80, 0x7f, index, out);
        }
        let name_index = self.index(|known| style.refers_to_name && known.0 == field.0);
        let is_added = style.tag == 0x40;
        write_integer(style.tag, if is_added { 0x3f } else { 0x0f }, name_index.unwrap_or(0), out);
        let mut string = |tag, bytes: &[u8]| {
            write_integer(tag, 0x7f, bytes.len(), out);
            out.extend(bytes);
        };
        match name_index {
            Some(_) => {}
            None if style.is_huffman && field.0 == AUTHORITY => string(0x80, AUTHORITY_HUFFMAN),
            None => string(0, &field.0),
        }
        string(0, &field.1);
        if is_added {
            self.table.push_front(field.clone());
            self.evict();
        }
    }
}

#[derive(Clone, Debug)]
struct Call {
    /// The four pseudo-headers in any order, and then the metadata.
    fields: Vec<(Field, Style)>,
    table_bytes: Option<usize>,
    /// The size of the fields in one frame.
    fragment_bytes: usize,
    flags: u8,
    body: Vec<u8>,
}

impl Call {
    fn frames(&self, stream: u32, encoder: &mut Encoder) -> Vec<u8> {
        let mut block = Vec::new();
        if let Some(bytes) = self.table_bytes {
            encoder.resize(bytes, &mut block);
        }
        self.fields.iter().for_each(|(field, style)| encoder.encode(field, *style, &mut block));
        let fragments: Vec<_> = block.chunks(self.fragment_bytes.max(block.len() / 100)).collect();
        let end = |number: usize| if number == fragments.len() - 1 { END_HEADERS } else { 0 };
        let part = |flag, bytes: &'static [u8]| if self.flags & flag == 0 { &[] } else { bytes };
        let first = [part(PADDED, &[2]), part(PRIORITY, &[0; 5]), fragments[0], part(PADDED, &[0; 2])];
        let mut frames = frame(HEADERS, self.flags | end(0), stream, &first.concat());
        for (number, fragment) in fragments.iter().enumerate().skip(1) {
            frames.extend(frame(CONTINUATION, end(number), stream, fragment));
        }
        if self.flags & END_STREAM == 0 {
            frames.extend(frame(DATA, END_STREAM, stream, &self.body));
        }
        frames
    }

    fn expected(&self) -> Received {
        let mut metadata: Vec<_> = self.fields[4..].iter().map(|(field, _)| field.clone()).collect();
        metadata.sort();
        Received { metadata, body: if self.flags & END_STREAM == 0 { self.body.clone() } else { Vec::new() } }
    }
}

#[derive(Debug, PartialEq)]
struct Received {
    metadata: Vec<Field>,
    body: Vec<u8>,
}

/// Returns the requests that `h2` finds in the bytes of a connection.
async fn received(bytes: &[u8], count: usize) -> Vec<Received> {
    let (silent, _open) = tokio::io::duplex(1);
    let mut connection = h2::server::handshake(join(bytes.chain(silent), sink())).await.expect("HTTP/2");
    let mut received = Vec::new();
    while received.len() < count {
        let (request, _reply) = connection.accept().await.expect("a request").expect("valid");
        assert_eq!((request.method().as_str(), request.uri().to_string()), ("POST", "/call".to_owned()));
        let (head, mut body) = request.into_parts();
        let fields = head.headers.iter().map(|(name, value)| (name.as_str().into(), value.as_bytes().into()));
        let mut metadata: Vec<Field> = fields.collect();
        metadata.sort();
        let body = body.data().await.transpose().expect("a body").unwrap_or_default();
        received.push(Received { metadata, body: body.to_vec() });
    }
    received
}

fn style() -> impl Strategy<Value = Style> {
    let fields = (select(&[0x40, 0x40, 0x40, 0x00, 0x10]), any::<[bool; 3]>());
    fields.prop_map(|(tag, [refers_to_field, refers_to_name, is_huffman])| Style {
        tag,
        refers_to_field,
        refers_to_name,
        is_huffman,
    })
}

fn fields() -> impl Strategy<Value = Vec<(Field, Style)>> {
    let authority = prop_oneof![
        9 => select(&AUTHORITIES).prop_map(<[u8]>::to_vec),
        1 => (0..5000_usize).prop_map(|length| vec![b','; length]),
    ];
    let pseudo = authority.prop_map(|authority| {
        let others = [(":method", "POST"), (":scheme", "http"), (":path", "/call")];
        let others = others.map(|(name, value)| (name.into(), value.into()));
        [&others[..], &[(AUTHORITY.to_vec(), authority)]].concat()
    });
    let length = prop_oneof![30 => 0..3_usize, 1 => Just(9000)];
    let metadata = (b'a'..b'f', length).prop_map(|(name, length)| (vec![name], vec![b'v'; length]));
    (pseudo.prop_shuffle(), vec(metadata, 0..12), vec(style(), 16))
        .prop_map(|(pseudo, metadata, styles)| pseudo.into_iter().chain(metadata).zip(styles).collect())
}

fn call() -> impl Strategy<Value = Call> {
    let table_bytes = proptest::option::weighted(0.1, select(&[0, 100, 4096, 4096]));
    (fields(), table_bytes, select(&[1, 7, 16_000]), any::<u8>(), vec(any::<u8>(), 0..40)).prop_map(
        |(fields, table_bytes, fragment_bytes, flags, body)| Call {
            fields,
            table_bytes,
            fragment_bytes,
            flags: flags & (END_STREAM | PADDED | PRIORITY),
            body,
        },
    )
}

fn read_sizes() -> impl Strategy<Value = Vec<usize>> {
    vec(prop_oneof![1..20_usize, 20..5000_usize], 1..4)
}

fn connection(calls: &[Call]) -> Vec<u8> {
    let mut encoder = Encoder { table: VecDeque::new(), table_bytes_max: 4096 };
    let frames = calls.iter().zip((1..).step_by(2)).flat_map(|(call, id)| call.frames(id, &mut encoder));
    GREETING.iter().copied().chain(frames).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn only_the_authority_is_lost_however_it_is_encoded(calls in vec(call(), 1..24), sizes in read_sizes()) {
        let edited = edited(&connection(&calls), &sizes).expect("valid frames");
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        let received = runtime.expect("a runtime").block_on(async {
            tokio::time::timeout(std::time::Duration::from_secs(1), received(&edited, calls.len())).await
        });
        prop_assert_eq!(received.expect("no call is reset"), calls.iter().map(Call::expected).collect::<Vec<_>>());
    }

    #[test]
    fn damaged_frames_give_the_same_result_however_they_arrive(
        calls in vec(call(), 1..4),
        damage in vec(any::<(prop::sample::Index, u8)>(), 1..6),
        sizes in read_sizes(),
    ) {
        let mut bytes = connection(&calls);
        for (position, byte) in damage {
            *position.get_mut(&mut bytes) = byte;
        }
        let whole = edited(&bytes, &[usize::MAX]).ok();
        prop_assert!(whole.as_ref().is_none_or(|whole| whole.len() <= bytes.len()));
        prop_assert_eq!(edited(&bytes, &sizes).ok(), whole);
    }

    #[test]
    fn arbitrary_fields_never_grow(blocks in vec(vec(any::<u8>(), 0..6), 1..200)) {
        let mut fields = fields::Fields::default();
        for block in blocks {
            let mut out = Vec::new();
            let _ = fields.copy_without_authority(&block, &mut out);
            prop_assert!(out.len() <= block.len());
        }
    }
}

/// The constant is compared with the Huffman decoder of `h2`.
#[tokio::test]
async fn the_huffman_code_of_the_name_is_right() {
    let block = [&[0x83, 0x86, 0x84, 0x00, 0x88], AUTHORITY_HUFFMAN, b"\x01a"].concat();
    let bytes = [GREETING, &frame(HEADERS, END_HEADERS | END_STREAM, 1, &block)].concat();
    let (silent, _open) = tokio::io::duplex(1);
    let mut connection = h2::server::handshake(join(bytes.chain(silent), sink())).await.expect("HTTP/2");
    assert_eq!(connection.accept().await.expect("a request").expect("valid").0.uri(), "http://a/");
}

#[test]
fn an_endless_header_block_closes_the_connection() {
    for (payload, why) in [(&[][..], "too many frames"), (&[0x82; 1000], "too large")] {
        let endless = frame(CONTINUATION, 0, 1, payload).repeat(BLOCK_BYTES_MAX / 100);
        let bytes = [GREETING, &frame(HEADERS, 0, 1, &[]), &endless].concat();
        let error = edited(&bytes, &[4096]).expect_err(why);
        assert!(error.to_string().contains(why), "{error}");
    }
}
