//! Converts between Quorate's pairs and events and etcd's.

use quorate_types::{KeyValue, WatchEvent};

use crate::mvccpb::{self, Event, event::EventType};

impl From<KeyValue> for mvccpb::KeyValue {
    fn from(pair: KeyValue) -> Self {
        mvccpb::KeyValue {
            key: pair.key,
            create_revision: pair.create_revision as i64,
            mod_revision: pair.mod_revision as i64,
            version: pair.version as i64,
            value: pair.value,
            lease: pair.lease as i64,
        }
    }
}

impl From<mvccpb::KeyValue> for KeyValue {
    fn from(pair: mvccpb::KeyValue) -> Self {
        KeyValue {
            key: pair.key,
            create_revision: pair.create_revision as u64,
            mod_revision: pair.mod_revision as u64,
            version: pair.version as u64,
            value: pair.value,
            lease: pair.lease as u64,
        }
    }
}

impl From<Event> for WatchEvent {
    fn from(event: Event) -> WatchEvent {
        let deleted = event.r#type() == EventType::Delete;
        WatchEvent {
            deleted,
            kv: event.kv.unwrap_or_default().into(),
            prev_kv: event.prev_kv.map(Into::into),
        }
    }
}

impl From<WatchEvent> for Event {
    fn from(event: WatchEvent) -> Event {
        let kind = if event.deleted { EventType::Delete } else { EventType::Put };
        Event { r#type: kind.into(), kv: Some(event.kv.into()), prev_kv: event.prev_kv.map(Into::into) }
    }
}
