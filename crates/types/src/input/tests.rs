use std::{io::Read, time::Duration};

use super::{Address, duration, text};

#[test]
fn addresses_are_read_as_people_write_them() {
    for (typed, meant) in [
        ("db1:7401", "db1:7401"),
        (" http://db_1.example.com.:7401/\r", "db_1.example.com.:7401"),
        ("\"HTTPS://10.0.0.1:7401\"", "10.0.0.1:7401"),
        ("http://[::1]:7401/", "[::1]:7401"),
        ("[fe80::1%2]:7401", "[fe80::1%2]:7401"),
        (":::7401", "[::]:7401"),
    ] {
        assert_eq!(Address::parse(typed).map(|address| address.to_string()).as_deref(), Ok(meant));
    }
    assert_eq!(Address::parse_listener(":7401").unwrap().to_string(), "0.0.0.0:7401");
    assert_eq!(Address::parse_list("'a:1, b:2;c:3 d:4,'").unwrap().len(), 4);
    assert_eq!(Address::tidy("nonsense"), "nonsense");
}

#[test]
fn a_wrong_address_is_refused_with_the_cause() {
    for (typed, cause) in [
        ("", "empty"),
        ("https://db1", "no port"),
        ("[::1]", "no port"),
        ("7401", "no host"),
        (":7401", "no host"),
        ("::1", "brackets"),
        ("db1:74010", "65535"),
        ("db1:7401/v3", "leave out \"/v3\""),
        ("tcp://db1:7401", "leave out tcp://"),
        ("unix://socket:0", "Unix sockets"),
        ("root@db1:7401", "no users"),
        ("a:1,b:2", "one address"),
        ("$(POD_IP):7401", "not expanded"),
    ] {
        let why = Address::parse(typed).unwrap_err();
        assert!(why.contains(cause), "{why}");
    }
}

#[test]
fn a_scheme_must_agree_with_tls() {
    let agrees = |typed, has_tls| Address::parse(typed).unwrap().check_scheme(has_tls, "tls_cert").is_ok();
    assert!(agrees("a:1", true) && agrees("a:1", false));
    assert!(agrees("https://a:1", true) && !agrees("https://a:1", false));
    assert!(agrees("http://a:1", false) && !agrees("http://a:1", true));
}

#[test]
fn durations_are_read_as_people_write_them() {
    for (typed, ms) in [("1h30m", 5_400_000), ("1H30M", 5_400_000), ("1.5s", 1500), (".5s", 500), ("5MS", 5)]
    {
        assert_eq!(duration::parse(typed), Ok(Duration::from_millis(ms)), "{typed}");
        assert_eq!(duration::doubt(typed), None, "{typed}");
    }
    for (typed, cause) in [("30", "30s"), ("-1s", "negative"), ("3x", "not a unit"), ("1,5s", "1.5s")] {
        assert!(duration::parse(typed).unwrap_err().contains(cause), "{typed}");
    }
    assert_eq!(duration::parse("30M"), duration::parse("30months"));
    assert!(duration::doubt("30M").unwrap().contains("30m for minutes"));
}

/// Returns `text` in every encoding.
fn encodings(text: &str) -> [Vec<u8>; 4] {
    let marked = format!("\u{feff}{text}");
    [
        text.into(),
        marked.clone().into(),
        marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
    ]
}

#[test]
fn text_is_the_same_however_it_was_saved() {
    // Long enough for the ends of chunks to fall inside a CRLF and a surrogate pair.
    let meant = "ab\u{1f600}c\n".repeat(33_000);
    for line_end in ["\n", "\r\n", "\r"] {
        for saved in encodings(&meant.replace('\n', line_end)) {
            let mut streamed = String::new();
            text::Reader::new(&saved[..]).read_to_string(&mut streamed).unwrap();
            assert!(streamed == meant && text::decode(&saved).unwrap() == meant);
        }
    }
}

#[test]
fn what_is_not_text_is_named() {
    for (bytes, cause) in [
        (&b"\x1f\x8b\x08"[..], "gzip"),
        (b"a\n\xe9", "line 2"),
        (b"\xff\xfea", "UTF-16"),
        (b"a\0b\0", "zero bytes"),
        (b"\xff\xfe\0\0a\0\0\0", "zero bytes"),
    ] {
        assert!(text::decode(bytes).unwrap_err().contains(cause), "{cause}");
    }
}
