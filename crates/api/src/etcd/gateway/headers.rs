//! Translates between the headers of HTTP and the metadata of gRPC.

use http::{HeaderMap, HeaderName, HeaderValue};
use quorate_common::pb::metadata::REQUEST_ID;
use tonic::metadata::MetadataMap;

use crate::{
    deadline,
    etcd::gate::{API_VERSION, REQUIRE_LEADER},
};

/// etcd's gateway passes a header on as metadata if its name has this prefix, and removes the prefix.
const METADATA_PREFIX: &str = "grpc-metadata-";

/// The prefix of Quorate's own metadata, which is forwarded in both directions.
const OWN: &str = "quorate-";

/// The headers besides Quorate's own that are forwarded even without [`METADATA_PREFIX`].
const FORWARDED: [&str; 3] = [REQUEST_ID, "traceparent", "authorization"];

/// Returns the metadata for the call that a request stands for. It contains only what a service reads, so a
/// header cannot change how the call is encoded.
pub fn to_metadata(headers: &HeaderMap) -> MetadataMap {
    let forwarded = headers.iter().filter_map(|(name, value)| Some((metadata_name(name)?, value.clone())));
    let mut metadata: HeaderMap = forwarded.collect();
    if let Some(value) = headers.get(deadline::METADATA).filter(|value| !value.is_empty()) {
        metadata.insert(deadline::METADATA, shortened_timeout(value).unwrap_or_else(|| value.clone()));
    }
    MetadataMap::from_headers(metadata)
}

/// Returns the headers for the metadata of an answer.
pub fn from_metadata(metadata: &MetadataMap) -> HeaderMap {
    let own = metadata.as_ref().iter().filter(|(name, _)| name.as_str().starts_with(OWN));
    own.map(|(name, value)| (name.clone(), value.clone())).collect()
}

fn metadata_name(header: &HeaderName) -> Option<HeaderName> {
    let prefixed = header.as_str().strip_prefix(METADATA_PREFIX);
    let name = prefixed.unwrap_or(header.as_str());

    let is_etcds = prefixed.is_some() && (REQUIRE_LEADER == name || API_VERSION == name || name == "token");
    let is_own = name.starts_with(OWN) || name.starts_with("quorate_");
    if is_etcds || is_own || FORWARDED.contains(&name) { name.parse().ok() } else { None }
}

/// Converts a timeout that has more digits than gRPC allows into milliseconds. etcd's gateway accepts any number.
fn shortened_timeout(value: &HeaderValue) -> Option<HeaderValue> {
    const COUNT_MAX: u128 = 10_u128.pow(deadline::DIGITS_MAX as u32) - 1;

    let text = value.to_str().ok().filter(|text| text.len() > deadline::DIGITS_MAX + 1)?;
    let (count, unit) = text.split_at(text.len() - 1);
    let unit = deadline::parse(&format!("1{unit}")).ok()?;

    let millis = unit.as_nanos().saturating_mul(count.parse().ok()?) / 1_000_000;
    format!("{}m", millis.min(COUNT_MAX)).parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_a_service_reads_becomes_metadata() {
        for (header, value, expected) in [
            ("Grpc-Metadata-Hasleader", "true", "hasleader: true"),
            ("Grpc-Metadata-Client-Api-Version", "3.5", "client-api-version: 3.5"),
            ("Grpc-Metadata-Quorate-Consistency", "log", "quorate-consistency: log"),
            ("Quorate-Consistency", "log", "quorate-consistency: log"),
            ("Grpc-Timeout", "5S", "grpc-timeout: 5S"),
            ("Grpc-Timeout", "5000000000n", "grpc-timeout: 5000m"),
            ("Grpc-Timeout", "5000000000H", "grpc-timeout: 99999999m"),
            ("Grpc-Timeout", "in a little while", "grpc-timeout: in a little while"),
            ("Grpc-Timeout", "", ""),
            ("Grpc-Metadata-Grpc-Encoding", "gzip", ""),
            ("Authorization", "Bearer 1.a", "authorization: Bearer 1.a"),
            ("Grpc-Metadata-Token", "1.a", "token: 1.a"),
            ("Hasleader", "true", ""),
        ] {
            let headers = HeaderMap::from_iter([(header.parse().unwrap(), value.parse().unwrap())]);
            let metadata = to_metadata(&headers).into_headers();
            let lines = metadata.iter().map(|(name, value)| format!("{name}: {}", value.to_str().unwrap()));
            assert_eq!(lines.collect::<String>(), expected, "{header}: {value}");
        }
    }
}
