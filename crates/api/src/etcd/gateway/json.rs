//! JSON as etcd's gateway reads and writes it: names as in the protobuf files, bytes in base64, and 64-bit
//! numbers as strings. Zero values are omitted.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::{
    DecodeError, Message,
    encoding::{DecodeContext, decode_key, decode_varint, skip_field},
};
use prost_reflect::{
    DeserializeOptions, DynamicMessage, Kind, MessageDescriptor, MethodDescriptor, SerializeOptions,
};
use serde::{
    de::IgnoredAny,
    ser::{Error as _, Serialize, SerializeMap, Serializer},
};
use serde_json::{Deserializer, json};
use tonic::Status;

use super::lenient;

const READ_OPTIONS: DeserializeOptions = DeserializeOptions::new().deny_unknown_fields(false);
const WRITE_OPTIONS: SerializeOptions = SerializeOptions::new().use_proto_field_name(true);

/// The estimated memory per parsed JSON value. It assumes the worst case, an object, which needs this much
/// even if its text is only a few bytes long.
const VALUE_BYTES: usize = 768;

/// The maximum number of JSON values in a request, which bounds the memory for parsing it.
const VALUES_MAX: usize = 32 << 10;

/// Messages up to this size are decoded whole. Larger ones are decoded one nested message at a time.
const WHOLE_BYTES_MAX: usize = 4 << 10;

/// Estimates the memory that [`parse`] needs for the values of a request. Fails if the request has more than
/// [`VALUES_MAX`] values.
pub fn parsed_bytes(body: &[u8]) -> Result<usize, Status> {
    // Every field and every list element follows one of these characters. Base64 contains none of them.
    let values = body.iter().filter(|byte| matches!(**byte, b'{' | b'[' | b',')).count();
    if values > VALUES_MAX {
        let why = format!("the request has {values} values: the limit is {VALUES_MAX}");
        return Err(Status::invalid_argument(why));
    }
    Ok(values * VALUE_BYTES)
}

/// Converts a request into encoded messages. An empty body counts as one empty message. As in etcd, anything after
/// the message is ignored, except for further messages to a client-streaming method.
pub fn parse(body: &[u8], method: &MethodDescriptor) -> Result<Vec<Bytes>, Status> {
    let invalid = |error: serde_json::Error| Status::invalid_argument(error.to_string());
    let mut values = Deserializer::from_slice(body).into_iter::<IgnoredAny>();

    let mut messages = Vec::new();
    let mut start = 0;
    while values.next().transpose().map_err(invalid)?.is_some() {
        let end = values.byte_offset();
        let message = parse_message(&body[start..end], &method.input()).map_err(invalid)?;
        messages.push(Bytes::from(message.encode_to_vec()));

        if !method.is_client_streaming() || !body[end..].trim_ascii_start().starts_with(b"{") {
            break;
        }
        start = end;
    }

    if messages.is_empty() {
        messages.push(Bytes::new());
    }
    Ok(messages)
}

/// Parses one message. Few clients need [`lenient`], so the others do not pay for its copy of the message.
fn parse_message(text: &[u8], descriptor: &MessageDescriptor) -> serde_json::Result<DynamicMessage> {
    let mut json = Deserializer::from_slice(text);
    DynamicMessage::deserialize_with_options(descriptor.clone(), &mut json, &READ_OPTIONS).or_else(|_| {
        let mut message = serde_json::from_slice(text)?;
        lenient::normalize(&mut message, descriptor);
        DynamicMessage::deserialize_with_options(descriptor.clone(), message, &READ_OPTIONS)
    })
}

/// Converts an encoded message into JSON.
pub fn format(descriptor: MessageDescriptor, bytes: &[u8]) -> Result<String, Status> {
    serde_json::to_string(&Encoded { descriptor, bytes }).map_err(|error| Status::internal(error.to_string()))
}

/// A protobuf message that is decoded incrementally as it is serialized to JSON. Decoding a range of small
/// pairs all at once would take about thirty times its encoded size.
struct Encoded<'a> {
    descriptor: MessageDescriptor,
    bytes: &'a [u8],
}

/// The messages nested in a parent message, by field number.
type Nested<'a> = BTreeMap<u32, Vec<Encoded<'a>>>;

impl<'a> Encoded<'a> {
    /// Decodes the scalar fields, and leaves the nested messages encoded.
    fn split(&self) -> Result<(DynamicMessage, Nested<'a>), DecodeError> {
        let mut scalars = DynamicMessage::new(self.descriptor.clone());
        let mut nested = Nested::new();

        let mut rest = self.bytes;
        while !rest.is_empty() {
            let (number, wire_type) = decode_key(&mut rest)?;
            match self.descriptor.get_field(number).map(|field| field.kind()) {
                Some(Kind::Message(descriptor)) => {
                    let mut field = rest;
                    skip_field(wire_type, number, &mut rest, DecodeContext::default())?;
                    let length = decode_varint(&mut field)? as usize;
                    nested.entry(number).or_default().push(Encoded { descriptor, bytes: &field[..length] });
                }
                _ => scalars.merge_field(number, wire_type, &mut rest, DecodeContext::default())?,
            }
        }
        Ok((scalars, nested))
    }
}

impl Serialize for Encoded<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.bytes.len() <= WHOLE_BYTES_MAX {
            let message = DynamicMessage::decode(self.descriptor.clone(), self.bytes);
            return message.map_err(S::Error::custom)?.serialize_with_options(serializer, &WRITE_OPTIONS);
        }

        let (scalars, nested) = self.split().map_err(S::Error::custom)?;
        let scalars = scalars.serialize_with_options(serde_json::value::Serializer, &WRITE_OPTIONS);
        let scalars = scalars.map_err(S::Error::custom)?;

        let mut object = serializer.serialize_map(None)?;
        for field in self.descriptor.fields() {
            match (nested.get(&field.number()), scalars.get(field.name())) {
                (Some(messages), _) if field.is_list() => object.serialize_entry(field.name(), messages)?,
                (Some(messages), _) => object.serialize_entry(field.name(), &messages.last())?,
                (None, Some(scalar)) => object.serialize_entry(field.name(), scalar)?,
                (None, None) => {}
            }
        }
        object.end()
    }
}

/// Formats an error response. Older clients read `error`; newer ones read `message`.
pub fn error(status: &Status) -> String {
    let (code, text) = (status.code() as i32, status.message());
    json!({ "error": text, "code": code, "message": text }).to_string()
}

/// Formats the error that ends a stream. Older clients read `grpc_code`; newer ones read `code`.
pub fn stream_error(status: &Status, http: http::StatusCode) -> String {
    let reason = http.canonical_reason().unwrap_or_default();
    json!({
        "code": status.code() as i32,
        "grpc_code": status.code() as i32,
        "http_code": http.as_u16(),
        "message": status.message(),
        "http_status": reason,
    })
    .to_string()
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;
    use crate::etcd::gateway::routes;

    fn parsed(path: &str, body: &str) -> Result<Vec<String>, Status> {
        let method = routes::method(path).expect("a route");
        parse(body.as_bytes(), &method)?.iter().map(|message| format(method.input(), message)).collect()
    }

    #[test]
    fn either_form_of_names_and_numbers_is_accepted_and_normalized() {
        let written = r#"{"key":"YQ==","range_end":"AA==","limit":"1","sort_order":"DESCEND"}"#;
        for body in [
            r#"{"key":"YQ==","range_end":"AA==","limit":"1","sort_order":"DESCEND"}"#,
            r#"{"key":"YQ==","rangeEnd":"AA==","limit":1,"sort_order":2,"unknown":[]}"#,
        ] {
            assert_eq!(parsed("/v3/kv/range", body).expect("valid"), [written]);
        }
    }

    #[test]
    fn forms_that_etcd_tolerates_are_accepted() {
        for (range, written) in [
            (r#"{"key":"YWFh\nYmJi\r\n","rangeEnd":"YQ==\n"}"#, r#"{"key":"YWFhYmJi","range_end":"YQ=="}"#),
            (r#"{"key":"-_8","range_end":"YQ\n"}"#, r#"{"key":"+/8=","range_end":"YQ=="}"#),
            (
                r#"{"key":"1e10","limit":"1e1","sort_order":2.0}"#,
                r#"{"key":"1e10","limit":"10","sort_order":"DESCEND"}"#,
            ),
            (r#"{"key":"\n","revision":"9007199254740993"}"#, r#"{"revision":"9007199254740993"}"#),
        ] {
            let txn = |range| format!(r#"{{"success":[{{"request_range":{range}}}]}}"#);
            assert_eq!(parsed("/v3beta/kv/txn", &txn(range)).expect(range), [txn(written)]);
        }
        for invalid in [r#"{"key":"Y Q=="}"#, r#"{"limit":"1.5"}"#, r#"{"limit":"9007199254740993.0"}"#] {
            assert!(parsed("/v3/kv/range", invalid).is_err(), "{invalid}");
        }
    }

    proptest! {
        #[test]
        fn line_ends_anywhere_in_base64_change_nothing(lines in vec("[A-Za-z0-9+/]{4}", 0..9), end in "\r?\n") {
            let put = |value: String| parsed("/v3/kv/put", &json!({ "value": value }).to_string()).expect("valid");
            prop_assert_eq!(put(lines.join(&end)), put(lines.concat()));
        }

        #[test]
        fn any_body_is_parsed_or_refused_as_invalid(
            body in r#"(\{|\}|\[|\]|,| |"(create_request|key|filters|watch_id)":|"YQ\\n"|"1e3"|2\.0|null|.){0,12}"#,
        ) {
            match parsed("/v3/watch", &body) {
                Ok(messages) => prop_assert!(!messages.is_empty()),
                Err(refused) => prop_assert_eq!(refused.code(), tonic::Code::InvalidArgument),
            }
        }
    }

    #[test]
    fn only_a_streaming_method_accepts_several_messages() {
        assert_eq!(parsed("/v3/lease/keepalive", r#"{"ID":1} {"ID":2}"#).expect("valid").len(), 2);
        assert!(parsed("/v3/lease/keepalive", r#"{"ID":1} {"ID":"#).is_err());
        for rest in [r#" {"ID":2}"#, "\0", " x"] {
            let body = format!(r#"{{"ID":1}}{rest}"#);
            assert_eq!(parsed("/v3/lease/revoke", &body).expect("valid"), [r#"{"ID":"1"}"#]);
        }
        assert_eq!(parsed("/v3/kv/range", "").expect("an empty message"), ["{}"]);
        assert!(parsed("/v3/kv/range", "nonsense").is_err());
    }

    #[test]
    fn a_request_with_too_many_values_is_refused_before_it_is_parsed() {
        for value in ["{}", "0,"] {
            assert_eq!(parsed_bytes(value.repeat(9).as_bytes()).expect("within the limit"), 9 * VALUE_BYTES);
            let refused = parsed_bytes(value.repeat(VALUES_MAX + 1).as_bytes()).expect_err("too many");
            assert!(refused.message().contains("32769 values"), "{refused}");
        }
    }

    #[test]
    fn a_large_message_is_formatted_like_a_small_one() {
        let put = json!({ "request_put": { "key": "YQ==", "value": "YWFh".repeat(WHOLE_BYTES_MAX) } });
        let txn = json!({ "compare": [{ "version": "0" }], "success": [put, {}, put] });
        let written = parsed("/v3/kv/txn", &txn.to_string()).expect("valid");
        assert_eq!(serde_json::from_str::<serde_json::Value>(&written[0]).expect("JSON"), txn);
    }
}
