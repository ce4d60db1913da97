//! Checks that each input parses to the expected request or fails with the expected error.

use quorate_types::{Compare, CompareTarget, Delete, KeyRange, Op, Operator, Put, Range, Txn};

use super::{json, text};

fn put(key: &'static str, value: &'static [u8]) -> Op {
    Op::Put(Put { key: key.into(), value: value.into(), ..Put::default() })
}

fn compare(keys: KeyRange, operator: Operator, target: CompareTarget) -> Compare {
    Compare { keys, operator, target }
}

#[test]
fn a_text_transaction_is_parsed() {
    let typed = r#"
        # Take the lock, or see who has it.
        if not exists(lock); if value("a b") != "v\n\x00é"
        if version(prefix users/) > 3
        if create(range a m) < 9
        if mod(k)=4; if lease(k) = 5; if exists(prefix)

        then put lock me lease 7 prev
        then get prefix users/ keys-only limit 10
        then get k count-only
        then del range a m prev
        else del lock   # late
    "#;
    let key = |key: &'static str| KeyRange::key(key);
    let interval = || KeyRange::interval("a", Some("m".into()));
    let expected = Txn {
        compares: vec![
            compare(key("lock"), Operator::Equal, CompareTarget::Version(0)),
            compare(key("a b"), Operator::NotEqual, CompareTarget::Value("v\n\0é".into())),
            compare(KeyRange::prefix("users/"), Operator::Greater, CompareTarget::Version(3)),
            compare(interval(), Operator::Less, CompareTarget::CreateRevision(9)),
            compare(key("k"), Operator::Equal, CompareTarget::ModRevision(4)),
            compare(key("k"), Operator::Equal, CompareTarget::Lease(5)),
            compare(key("prefix"), Operator::Greater, CompareTarget::Version(0)),
        ],
        then_ops: vec![
            Op::Put(Put { key: "lock".into(), value: "me".into(), lease: 7, prev_kv: true }),
            Op::Range(Range { keys_only: true, limit: 10, ..Range::new(KeyRange::prefix("users/")) }),
            Op::Range(Range { count_only: true, ..Range::new(key("k")) }),
            Op::Delete(Delete { keys: interval(), prev_kv: true }),
        ],
        else_ops: vec![Op::Delete(Delete { keys: key("lock"), prev_kv: false })],
    };
    assert_eq!(text::parse(typed), Ok(expected));
}

#[test]
fn quoted_text_may_contain_any_bytes() {
    let txn = text::parse(r#"then put k "\xff\x00\\\"""#).expect("parses");
    assert_eq!(txn.then_ops, [put("k", b"\xff\0\\\"")]);
}

#[test]
fn empty_text_is_an_empty_transaction() {
    for empty in ["", " \n ;; \n # only a comment"] {
        assert_eq!(text::parse(empty), Ok(Txn::default()));
    }
}

#[test]
fn text_errors_name_line_and_column() {
    let wrong = [
        ("when exists(k)", "line 1, column 1: expected if, then or else, found \"when\""),
        (
            "if k = v",
            "line 1, column 4: expected a condition: value, version, create, mod, lease, exists or \
             not exists, found \"k\"",
        ),
        ("if value(k) ~ v", "line 1, column 13: expected =, !=, < or >, found \"~\""),
        ("if value(k) >= v", "line 1, column 13: unsupported operator >=: use =, !=, < or >"),
        ("if value(k) ! v", "line 1, column 13: expected != here"),
        ("if version(k) = x", "line 1, column 17: expected a number, found \"x\""),
        ("if value k", "line 1, column 10: expected (, found \"k\""),
        ("if value(a b) = 1", "line 1, column 12: expected ), found \"b\""),
        ("if value() = 1", "line 1, column 10: expected a key, found )"),
        ("if not value(k) = 1", "line 1, column 8: expected exists(…) after not, found \"value\""),
        ("then put k v\n  then put k", "line 2, column 13: expected a value, found the end of the statement"),
        ("then set k v", "line 1, column 6: expected put, get or del, found \"set\""),
        ("then put k v w", "line 1, column 14: expected the end of the statement, found \"w\""),
        ("then \"put\" k v", "line 1, column 6: expected put, get or del, found the text \"put\""),
        ("then put k \"v", "line 1, column 12: unterminated quote"),
        ("then put k \"\\q\"", "line 1, column 13: unknown escape: use \\n, \\t, \\r, \\\\, \\\" or \\xNN"),
        ("then put k \"\\xg0\"", "line 1, column 13: unknown escape: use \\n, \\t, \\r, \\\\, \\\" or \\xNN"),
        ("then", "line 1, column 5: expected put, get or del, found the end of the statement"),
        (
            "if",
            "line 1, column 3: expected a condition: value, version, create, mod, lease, exists or \
             not exists, found the end of the statement",
        ),
    ];
    for (typed, expected) in wrong {
        let error = text::parse(typed).expect_err(typed).to_string();
        assert_eq!(error, format!("transaction, {expected}"), "{typed}");
    }
}

#[test]
fn a_json_transaction_is_parsed() {
    let typed = r#"{
        "if": [{"key": "k", "version": {"=": 0}}, {"prefix": "p", "value": {"!=": {"base64": "/wA="}}},
               {"start": "a", "mod_revision": {">": 5}}, {"start": "a", "end": "b", "lease": {"<": "6"}}],
        "then": [{"put": {"key": "k", "value": "v"}},
                 {"txn": {"then": [{"get": {"prefix": "", "limit": "3", "keys_only": true}}]}}],
        "else": [{"del": {"key": {"base64": "/w=="}, "prev_kv": true}}]
    }"#;
    let nested = Range { limit: 3, keys_only: true, ..Range::new(KeyRange::all()) };
    let expected = Txn {
        compares: vec![
            compare(KeyRange::key("k"), Operator::Equal, CompareTarget::Version(0)),
            compare(KeyRange::prefix("p"), Operator::NotEqual, CompareTarget::Value(b"\xff\0"[..].into())),
            compare(KeyRange::interval("a", None), Operator::Greater, CompareTarget::ModRevision(5)),
            compare(KeyRange::interval("a", Some("b".into())), Operator::Less, CompareTarget::Lease(6)),
        ],
        then_ops: vec![put("k", b"v"), Op::Txn(Txn { then_ops: vec![Op::Range(nested)], ..Txn::default() })],
        else_ops: vec![Op::Delete(Delete { keys: KeyRange::key(&b"\xff"[..]), prev_kv: true })],
    };
    assert_eq!(json::parse(typed), Ok(expected));
}

#[test]
fn json_errors_name_line_and_column() {
    let wrong = [
        (r#"{"then": [{"set": {}}]}"#, "unknown variant `set`"),
        (r#"{"than": []}"#, "unknown field `than`"),
        (r#"{"then": [{"put": {"key": "k"}}]}"#, "missing field `value`"),
        (r#"{"then": [{"put": {"key": "k", "value": 5}}]}"#, "expected a string or {\"base64\""),
        (r#"{"then": [{"del": {}}]}"#, "expected one of key, prefix, or start (with end)"),
        (
            r#"{"then": [{"get": {"key": "a", "prefix": "b"}}]}"#,
            "expected one of key, prefix, or start (with end)",
        ),
        (r#"{"if": [{"key": "k"}]}"#, "expected one of value, version"),
        (r#"{"if": [{"key": "k", "version": {"~": 1}}]}"#, "unknown variant `~`"),
        (r#"{"then": [{"put": {"key": {"base64": "?"}, "value": ""}}]}"#, "is not base64"),
        (r#"{"then": [{"put": {"key": "a:b", "value": "", "lease": "x"}}]}"#, "lease: invalid value: string"),
        (
            r#"{"then": [{"put": 5}]}"#,
            "put: invalid type: integer `5`, expected an object with key and value",
        ),
        (r#"{"then": [{"get": {"key": "k", "limit": -1}}]}"#, "limit: invalid type: integer `-1`"),
        (r#"{"if": [{"key": "k", "version": 1}]}"#, "version: a value of the wrong type"),
        ("{", "ends too early"),
        ("", "ends too early"),
    ];
    for (typed, why) in wrong {
        let error = json::parse(typed).expect_err(typed).to_string();
        assert!(error.starts_with("transaction, line 1, column ") && error.contains(why), "{typed}: {error}");
    }
    let deep = r#"{"then":[{"txn":"#.repeat(1000);
    assert!(json::parse(&deep).is_err_and(|error| error.why.contains("recursion")));
}

#[test]
fn a_transaction_is_the_same_however_it_was_saved() {
    let meant = super::read(b"then put a b; then put c d", false).expect("valid");
    let json = r#"{"then": [{"put": {"key": "a", "value": "b"}}, {"put": {"key": "c", "value": "d"}}]}"#;
    for text in ["# comment\rthen put a b\rthen put c d\r", "then put a b\r\n\u{feff}then put c d\r\n", json]
    {
        let marked = format!("\u{feff}{text}");
        let utf16: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for saved in [text.as_bytes(), marked.as_bytes(), &utf16] {
            assert_eq!(super::read(saved, false).as_ref(), Ok(&meant), "{text:?}");
        }
    }
    let escaped = super::read(br#"then put a "x\r\ny""#, false);
    assert_eq!(super::read(b"then put a \"x\r\ny\"", false), escaped, "a value keeps its bytes");
}

#[test]
fn a_file_that_is_no_transaction_is_refused_with_the_cause() {
    for (text, is_json, cause) in [
        ("", false, "empty"),
        (" \n", true, "empty"),
        ("# only a comment\r", false, "empty"),
        ("// mine\n{}", false, "JSON has no comments"),
        ("then put a b", true, "leave out --json"),
        ("then put a b\rput c d", false, "line 2, column 1"),
        ("value(\"a\") = \"1\"", false, "unlike in etcdctl"),
        ("{\u{201c}then\u{201d}: []}", true, "typographic quotes"),
    ] {
        let why = super::read(text.as_bytes(), is_json).expect_err(cause);
        assert!(why.contains(cause), "{why}");
    }
}

#[test]
fn only_a_missing_keyword_gets_the_advice_about_etcdctl() {
    let said = |text: &str| super::read(text.as_bytes(), false).unwrap_err();
    assert!(said("value(a) = 1").contains("unlike in etcdctl"));
    assert!(!said("then jump").contains("unlike in etcdctl"));
}
