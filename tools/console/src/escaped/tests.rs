use super::*;

#[test]
fn only_visible_characters_stand_for_themselves() {
    let cases: [(&[u8], &str); 7] = [
        (b"<b a=\"1\" c='2'>", "<b a=\"1\" c='2'>"),
        ("größe/日本/e\u{301}/🦀".as_bytes(), "größe/日本/e\u{301}/🦀"),
        (b"\0\x1b\x7f\r\n\t", r"\x00\x1b\x7f\r\n\t"),
        (b"a\xff\xe2\x82", r"a\xff\xe2\x82"),
        (br"\xff", r"\\xff"),
        ("\u{202e}\u{200b}\u{a0}\u{85}\u{3164}".as_bytes(), r"\u{202e}\u{200b}\u{a0}\u{85}\u{3164}"),
        (b" a b ", r"\x20a b\x20"),
    ];
    for (bytes, text) in cases {
        assert_eq!(Escaped(bytes.into()).to_string(), text);
        assert_eq!(text.parse(), Ok(Escaped(bytes.into())));
    }
}

#[test]
fn any_two_bytes_are_read_back() {
    for pair in 0..=u16::MAX {
        let escaped = Escaped(pair.to_be_bytes().to_vec().into());
        assert_eq!(escaped.to_string().parse(), Ok(escaped));
    }
}

#[test]
fn a_malformed_escape_is_refused() {
    for text in ["\\", r"\q", r"\é", r"\x1", r"\x+1", r"\xéé", r"\u202e", r"\u{}", r"\u{d800}", r"\u{1"] {
        assert!(text.parse::<Escaped>().is_err_and(|why| why.contains("is not an escape")), "{text}");
    }
}
