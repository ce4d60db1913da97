//! Describes everything that a member holds, as text. The same requests are sent to a release when it is
//! recorded, and to this build.

use std::collections::BTreeMap;

use futures::TryStreamExt;
use quorate::{
    CallOptions, Client, KeyRange, KeyValue, KvApi, LeaseApi, Put, Revision, SessionSeq, WatchUpdate,
};

/// The prefix of the keys that are too many to list. The hash covers them.
pub const BULK: &str = "~bulk/";

/// Returns the pairs, the history, the leases and the stored responses of the member that `client` talks to.
pub async fn describe(client: &Client) -> String {
    let bulk = client.range(KeyRange::prefix(BULK)).limit(1).await.unwrap();
    let (revision, endpoint) = (bulk.header.revision, &client.endpoints()[0]);
    let compacted = client.status(endpoint, CallOptions::default()).await.unwrap().compact_revision;
    let hash = client.state_hash(endpoint, revision, CallOptions::default()).await.unwrap().hash;
    let mut lines = vec![
        format!("revision {revision}, compacted {compacted}, hash {hash}"),
        format!("bulk keys {}", bulk.result.count),
    ];
    lines.extend(pairs(client).await);
    lines.extend(history(client, compacted + 1, revision).await);
    lines.extend(leases(client).await);
    lines.join("\n") + "\n"
}

/// Describes the pairs, except those under [`BULK`].
pub async fn pairs(client: &Client) -> Vec<String> {
    let answer = client.range(KeyRange::interval("", Some(BULK.into()))).await.unwrap();
    assert!(!answer.result.more);
    answer.result.kvs.iter().map(|pair| format!("pair {}", describe_pair(pair))).collect()
}

fn describe_pair(pair: &KeyValue) -> String {
    let KeyValue { key, value, create_revision, mod_revision, version, lease } = pair;
    let value = match value.len() {
        ..=32 => format!("\"{}\"", value.escape_ascii()),
        bytes => format!("{bytes} bytes with CRC {:08x}", crc32fast::hash(value)),
    };
    let key = key.escape_ascii();
    format!(
        "{key} = {value}, created {create_revision}, modified {mod_revision}, version {version}, lease {lease}"
    )
}

/// Describes the events of each revision from `first` to `last`.
async fn history(client: &Client, first: Revision, last: Revision) -> Vec<String> {
    let mut watch = client.watch(KeyRange::all()).from_revision(first).await.unwrap();
    let mut revisions = BTreeMap::<Revision, Vec<String>>::new();
    while !revisions.contains_key(&last) {
        let update = tokio::time::timeout(crate::support::SOON, watch.try_next()).await.unwrap();
        let Some(WatchUpdate::Events { events, .. }) = update.unwrap() else { continue };
        for event in events {
            let text = match event.deleted {
                true => format!("delete {}", event.kv.key.escape_ascii()),
                false => format!("put {}", describe_pair(&event.kv)),
            };
            revisions.entry(event.kv.mod_revision).or_default().push(text);
        }
    }
    let line = |(revision, events): (Revision, Vec<String>)| match events.len() {
        ..=3 => format!("at {revision}: {}", events.join("; ")),
        many => format!(
            "at {revision}: {many} events with CRC {:08x}",
            crc32fast::hash(events.concat().as_bytes())
        ),
    };
    revisions.into_iter().map(line).collect()
}

/// Describes the leases. For a session, also repeats its first write, which must get the stored response.
async fn leases(client: &Client) -> Vec<String> {
    let mut lines = Vec::new();
    for lease in client.leases(0, 100, CallOptions::default()).await.unwrap().leases {
        lines.push(format!("lease {}, {} s, {} keys", lease.id, lease.ttl.as_secs(), lease.key_count));
        if lease.session {
            let put = Put { key: "repeated".into(), prev_kv: true, ..Put::default() };
            let answer = client.put_with(put, first_write_of(lease.id)).await.unwrap();
            let (write, previous) =
                (answer.write, answer.result.as_ref().map_or_else(String::new, describe_pair));
            lines.push(format!(
                "response of entry {}, stored: {}, {previous}",
                write.log_index, write.deduplicated
            ));
        }
    }
    lines
}

/// The options of the first write in a session.
pub fn first_write_of(session: u64) -> CallOptions {
    CallOptions { session: Some(SessionSeq { id: session, seq: 1, ack_below: 0 }), ..CallOptions::default() }
}

/// Panics at the first line in which two descriptions differ.
pub fn assert_same(found: &str, recorded: &str, what: &str) {
    for (found, recorded) in found.lines().zip(recorded.lines()) {
        assert_eq!(found, recorded, "{what}");
    }
    assert_eq!(found, recorded, "{what}");
}
