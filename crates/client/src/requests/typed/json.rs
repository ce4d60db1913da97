//! Converts typed values to JSON and back.

use std::any::type_name;

use bytes::Bytes;
use quorate_types::{Error, KeyValue, error::printable};
use serde::{Serialize, de::DeserializeOwned};

pub(super) fn encode<T: Serialize>(key: &[u8], value: &T) -> Result<Bytes, Error> {
    serde_json::to_vec(value).map(Bytes::from).map_err(|why| {
        let (key, name) = (printable(key), type_name::<T>());
        Error::Invalid(format!("the {name} for key {key} cannot be written as JSON: {why}"))
    })
}

pub(super) fn decode<T: DeserializeOwned>(kv: &KeyValue) -> Result<T, Error> {
    serde_json::from_slice(&kv.value).map_err(|why| {
        let (key, revision, name) = (printable(&kv.key), kv.mod_revision, type_name::<T>());
        let why = format!("the value of key {key} at revision {revision} is not JSON for {name}: {why}");
        Error::Decode { key: kv.key.clone(), why }
    })
}
