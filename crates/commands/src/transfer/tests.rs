use std::io::{self, Read, Write};

use flate2::{Compression, write::GzEncoder};

use super::{file::decode, formats::parse};
use crate::args::LoadFormat;

/// What etcdctl 3.4 prints for a binary value, an empty one, a lock and a port.
const ETCD: &str = r#"{"header":{"cluster_id":15931644524204798122,"member_id":4033904841437606516,"revision":6,"raft_term":2},"kvs":[{"key":"YXBwL2Jpbg==","create_revision":4,"mod_revision":4,"version":1,"value":"/wA="},{"key":"YXBwL2VtcHR5","create_revision":3,"mod_revision":3,"version":1},{"key":"YXBwL2xvY2svNzI3NGEyY2EwY2JlZDcwOQ==","create_revision":6,"mod_revision":6,"version":1,"lease":8247395806303147785},{"key":"YXBwL3BvcnQ=","create_revision":2,"mod_revision":2,"version":1,"value":"ODA4MA=="}],"count":4}"#;

const CONSUL: &str = r#"[
	{"key": "app/bin", "flags": 42, "value": "/wA="},
	{"key": "app/empty", "flags": 0, "value": ""},
	{"key": "app/job/.lock", "flags": 3304740253564472344, "value": ""},
	{"key": "app/port", "flags": 0, "value": "ODA4MA=="}
]"#;

const CONSUL_API: &str = r#"[{"LockIndex":0,"Key":"app/bin","Flags":0,"Value":"/wA=","CreateIndex":7,"ModifyIndex":7},
    {"Key":"app/empty","Flags":0,"Value":null},{"Key":"app/leader","Flags":0,"Value":null,"Session":"adf4238a"},
    {"Key":"app/port","Flags":0,"Value":"ODA4MA=="}]"#;

const QUORATE: &str = r#"{"key":"app/bin","value_base64":"/wA="}
{"key":"app/empty","value":""}
{"key":"app/job/001000000000000dx","value":"host"}
{"key":"app/port","value":"8080"}"#;

fn read(file: impl Read) -> Result<String, String> {
    read_as(None, file)
}

fn read_as(format: Option<LoadFormat>, file: impl Read) -> Result<String, String> {
    let contents = parse(&decode(file, 1 << 20)?, format)?;
    let pairs =
        contents.pairs.iter().map(|(key, value)| format!("{}={} ", key.escape_ascii(), value.escape_ascii()));
    Ok(format!("{}and {} left out", pairs.collect::<String>(), contents.left_out.total()))
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

#[test]
fn every_format_gives_the_same_pairs_in_every_encoding() {
    for text in [QUORATE, CONSUL, CONSUL_API, ETCD] {
        let windows = format!("\u{feff}{}\r\n", text.replace('\n', "\r\n"));
        let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for file in [text.as_bytes(), windows.as_bytes(), &utf16, &gzip(text.as_bytes()), &gzip(&utf16)] {
            assert_eq!(
                read(file).as_deref(),
                Ok(r"app/bin=\xff\x00 app/empty= app/port=8080 and 1 left out")
            );
        }
    }
}

#[test]
fn a_file_whose_values_could_be_garbled_or_lost_is_refused() {
    for (file, cause) in [
        (r#"[{"key":"a","value":"8080"}]"#, "may be text or base64"),
        (r#"[{"key":"YQ==","version":1,"value":"8080"}]"#, "may be text or base64"),
        (r#"[{"key":"a","flags":0,"value":"blue!"}]"#, "not base64"),
        (r#"[{"key":"a","flags":0,"value_base64":"YQ=="}]"#, r#"the field "value_base64""#),
        (r#"{"key":"a","flags":0,"value":"8080"}"#, r#"the field "flags""#),
        (r#"{"header":{"term":2},"kvs":[{"key":"port","value":"8080"}],"evidence":{}}"#, "`quorate get`"),
        (r#"{"header":{"term":2},"kvs":[{"key":"port","value":"8080"}]}"#, "not etcdctl's output"),
        (r#"{"header":{"raft_term":2},"kvs":[{"key":"YQ=="}]}"#, "--keys-only"),
        (
            r#"{"header":{"raft_term":2},"kvs":[{"key":"YQ=="}]} {"header":{"raft_term":2},"kvs":[{"key":"Yg==","value":"Yg=="}]}"#,
            "--keys-only",
        ),
        (r#"{"header":{"raft_term":2},"kvs":[{"key":"YQ==","value":"YQ=="}],"more":true}"#, "--limit"),
        (r#"{"header":{"raft_term":2}}"#, "no keys"),
        (r#"{"key":"a","value":"1"}{"key":"a","value":"2"}"#, "two values"),
        (r#"{"\u001b[2J":1}"#, r"\x1b[2J"),
        (&CONSUL[..100], "cut off"),
    ] {
        let why = read(file.as_bytes()).unwrap_err();
        assert!(why.contains(cause) && !why.contains("jq"), "{file}: {why}");
    }
}

#[test]
fn a_file_that_was_written_by_hand_for_consul_is_loaded() {
    let file = r#"[{"key":"folder/","flags":0},{"key":"long","flags":0,"value":"YWJj\r\nZGVm\n"}]"#;
    let pairs = Ok("folder/= long=abcdef and 0 left out".to_owned());
    assert_eq!(read(file.as_bytes()), pairs);
    let without_flags = file.replace(r#","flags":0"#, "");
    assert!(read(without_flags.as_bytes()).unwrap_err().contains("--format consul"));
    assert_eq!(read_as(Some(LoadFormat::Consul), without_flags.as_bytes()), pairs);
    assert!(read_as(Some(LoadFormat::Consul), QUORATE.as_bytes()).unwrap_err().contains("not a JSON array"));
}

#[test]
fn other_formats_are_named() {
    let cut = gzip(ETCD.as_bytes());
    for (file, name) in [
        (&b"[server]\nport = 1"[..], "TOML"),
        (b"# settings\nPORT=1", ".env"),
        (b"app:\n  port: 1", "YAML"),
        (b"key,value\na,1", "CSV"),
        (b"<?xml", "XML"),
        (b"app/port\n8080\n", "without `-w json`"),
        (b"\"ClusterID\" : 1", "-w fields"),
        (b"\n\x19\x08\xaa", "binary data"),
        (b"```json\n{}", "Markdown"),
        (b"\x28\xb5\x2f\xfd", "zstd"),
        (&gzip(b"QUORBKUP"), "a backup"),
        (&cut[..cut.len() / 2], "gzip archive is damaged"),
    ] {
        let why = read(file).unwrap_err();
        assert!(why.contains(name), "{why}");
    }
}

#[test]
fn an_endless_file_is_refused() {
    assert!(read(io::repeat(b' ')).unwrap_err().contains("limit of 1.0 MiB"));
    assert!(read(&gzip(&vec![b' '; 2 << 20])[..]).unwrap_err().contains("limit of 1.0 MiB"));
    assert!(read(io::repeat(0)).unwrap_err().contains("binary"));
}
