//! Rewrites values that etcd's gateway accepts, but the JSON form of protobuf does not: base64 with line ends, as
//! the `base64` command and Python's `binascii` write it, and whole numbers in the notation of floats.

use prost_reflect::{Kind, MessageDescriptor};
use serde_json::Value;

/// The highest number below which a float holds every whole number exactly.
const EXACT_MAX: f64 = (1_u64 << f64::MANTISSA_DIGITS) as f64;

/// Rewrites the fields of a `message` of the given type. Anything that is invalid for another reason stays.
pub fn normalize(message: &mut Value, descriptor: &MessageDescriptor) {
    for (name, value) in message.as_object_mut().into_iter().flatten() {
        let field = descriptor.get_field_by_json_name(name).or_else(|| descriptor.get_field_by_name(name));
        let Some(kind) = field.map(|field| field.kind()) else { continue };
        match value {
            Value::Array(values) => values.iter_mut().for_each(|value| normalize_value(value, &kind)),
            value => normalize_value(value, &kind),
        }
    }
}

fn normalize_value(value: &mut Value, kind: &Kind) {
    let float = match (kind, &mut *value) {
        (Kind::Message(descriptor), message) => return normalize(message, descriptor),
        (Kind::Bytes, Value::String(base64)) => return base64.retain(|c| c != '\r' && c != '\n'),
        (Kind::Int64 | Kind::Uint64, Value::String(text)) => text.parse().ok(),
        (Kind::Enum(_), Value::Number(number)) => number.as_f64(),
        _ => None,
    };

    if let Some(whole) = float.filter(|float: &f64| float.fract() == 0.0 && float.abs() < EXACT_MAX) {
        *value = Value::from(whole as i64);
    }
}
