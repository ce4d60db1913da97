//! JSON as etcd's gateway reads and writes it: names as in the protobuf files, bytes in base64, and 64-bit
//! numbers as strings. Zero values are omitted.

use bytes::Bytes;
use prost_reflect::{DeserializeOptions, DynamicMessage, MethodDescriptor, SerializeOptions};
use quorate_types::MESSAGE_PARTS_MAX;
use serde_json::{Deserializer, json};
use tonic::Status;

const READ: DeserializeOptions = DeserializeOptions::new().deny_unknown_fields(false);
const WRITTEN: SerializeOptions = SerializeOptions::new().use_proto_field_name(true);

/// Parses the messages of a request. Only a stream may have several. An empty body is an empty message.
pub fn parse(body: &Bytes, method: &MethodDescriptor) -> Result<Vec<DynamicMessage>, Status> {
    // An empty object takes two bytes here, but hundreds in memory.
    let objects = body.iter().filter(|byte| **byte == b'{').count();
    if objects > MESSAGE_PARTS_MAX {
        return Err(Status::invalid_argument(format!("the request has {objects} objects: that is too many")));
    }
    let invalid = |error: serde_json::Error| Status::invalid_argument(error.to_string());
    let mut json = Deserializer::from_slice(body);
    let mut messages = Vec::new();
    while json.end().is_err() {
        if !messages.is_empty() && !method.is_client_streaming() {
            return Err(Status::invalid_argument("there is something after the request"));
        }
        let message = DynamicMessage::deserialize_with_options(method.input(), &mut json, &READ);
        messages.push(message.map_err(invalid)?);
    }
    if messages.is_empty() {
        messages.push(DynamicMessage::new(method.input()));
    }
    Ok(messages)
}

pub fn format(message: &DynamicMessage) -> String {
    let mut json = Vec::new();
    let written = message.serialize_with_options(&mut serde_json::Serializer::new(&mut json), &WRITTEN);
    written.expect("a message can be written to memory");
    String::from_utf8(json).expect("JSON is UTF-8")
}

/// Formats an error response. Older clients read `error`; newer ones read `message`.
pub fn error(status: &Status) -> String {
    let (code, text) = (status.code() as i32, status.message());
    json!({ "error": text, "code": code, "message": text }).to_string()
}

/// Formats the error that ends a stream.
pub fn stream_error(status: &Status, http: http::StatusCode) -> String {
    let reason = http.canonical_reason().unwrap_or_default();
    json!({
        "grpc_code": status.code() as i32,
        "http_code": http.as_u16(),
        "message": status.message(),
        "http_status": reason,
    })
    .to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::etcd::gateway::routes;

    fn parsed(path: &str, body: &'static str) -> Result<Vec<String>, Status> {
        let method = routes::method(path).expect("a route");
        Ok(parse(&Bytes::from_static(body.as_bytes()), &method)?.iter().map(format).collect())
    }

    #[test]
    fn names_and_numbers_are_read_in_either_form_and_written_in_one() {
        let written = r#"{"key":"YQ==","range_end":"AA==","limit":"1","sort_order":"DESCEND"}"#;
        for body in [
            r#"{"key":"YQ==","range_end":"AA==","limit":"1","sort_order":"DESCEND"}"#,
            r#"{"key":"YQ==","rangeEnd":"AA==","limit":1,"sort_order":2,"unknown":[]}"#,
        ] {
            assert_eq!(parsed("/v3/kv/range", body).expect("valid"), [written]);
        }
    }

    #[test]
    fn only_a_stream_has_several_messages() {
        assert_eq!(parsed("/v3/lease/keepalive", r#"{"ID":1} {"ID":2}"#).expect("valid").len(), 2);
        assert!(parsed("/v3/lease/revoke", r#"{"ID":1} {"ID":2}"#).is_err());
        assert_eq!(parsed("/v3/kv/range", "").expect("an empty message"), ["{}"]);
        assert!(parsed("/v3/kv/range", "nonsense").is_err());
    }

    #[test]
    fn a_request_with_too_many_objects_is_refused_before_it_is_parsed() {
        let body = format!(r#"{{"success":[{}{{}}]}}"#, "{},".repeat(MESSAGE_PARTS_MAX));
        let method = routes::method("/v3/kv/txn").expect("a route");
        let refused = parse(&body.into(), &method).expect_err("too many");
        assert!(refused.message().contains("32770 objects"), "{refused}");
    }
}
