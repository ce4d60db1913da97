//! Random requests in both APIs, each with what it needs.

use rand::{RngExt, rngs::StdRng, seq::IndexedRandom};
use serde_json::{Value, json};

use super::rights::{KEYS, Keys, Set, name_of};

pub const LEASES: [u64; 2] = [1, 2];

const DEPTH_MAX: usize = 3;

#[derive(Default)]
pub struct Needs {
    pub reads: Set,
    pub writes: Set,
    /// The leases to which it attaches keys, that it revokes, and whose keys it lists.
    pub attaches: Vec<u64>,
    pub revokes: Option<u64>,
    pub lists: Option<u64>,
    /// Whether it may write a key twice.
    pub has_conflict: bool,
}

pub struct Request {
    pub method: &'static str,
    pub message: Value,
    pub needs: Needs,
}

/// Builds a request, and records what it needs.
struct Builder<'a> {
    random: &'a mut StdRng,
    is_etcd: bool,
    needs: Needs,
}

impl Request {
    pub fn random(random: &mut StdRng) -> Request {
        let mut builder = Builder { is_etcd: random.random(), random, needs: Needs::default() };
        let (method, message) = builder.request();
        Request { method, message, needs: builder.needs }
    }
}

impl Builder<'_> {
    fn either<T>(&self, etcd: T, native: T) -> T {
        if self.is_etcd { etcd } else { native }
    }

    fn request(&mut self) -> (&'static str, Value) {
        let (lease, id) = (*LEASES.choose(self.random).unwrap(), self.either("ID", "id"));
        match self.random.random_range(0..12) {
            0..=2 => (self.either("KV.Put", "Kv.Put"), self.put()),
            3 => (self.either("DeleteRange", "Kv.Delete"), self.delete()),
            4 => {
                let range = self.read();
                self.either(("KV.Range", range.clone()), ("Kv.Range", json!({ "query": range })))
            }
            5 => (self.either("RangeStream", "Kv.Scan"), self.read()),
            6 => {
                self.needs.revokes = Some(lease);
                (self.either("LeaseRevoke", "Lease.Revoke"), json!({ id: lease }))
            }
            7 => {
                self.needs.lists = Some(lease);
                (self.either("LeaseTimeToLive", "Lease.TimeToLive"), json!({ id: lease, "keys": true }))
            }
            _ => {
                let txn = self.txn(1);
                self.either(("KV.Txn", txn.clone()), ("Kv.Txn", json!({ "txn": txn })))
            }
        }
    }

    fn keys(&self, keys: Keys) -> Value {
        self.either(keys.etcd(), json!({ "keys": keys.native() }))
    }

    fn read(&mut self) -> Value {
        let keys = Keys::random(self.random);
        self.needs.reads = self.needs.reads.or(keys.set());
        self.keys(keys)
    }

    fn write(&mut self, keys: Set, mut message: Value) -> Value {
        self.needs.has_conflict |= self.needs.writes.and(keys) != Set::NONE;
        self.needs.writes = self.needs.writes.or(keys);
        if self.random.random_bool(0.3) {
            self.needs.reads = self.needs.reads.or(keys);
            message["prev_kv"] = true.into();
        }
        message
    }

    fn put(&mut self) -> Value {
        let key = self.random.random_range(0..KEYS);
        let lease = LEASES.choose(self.random).copied().filter(|_| self.random.random_bool(0.4));
        self.needs.attaches.extend(lease);
        let value = format!("value of {}", name_of(key));
        self.write(Set::key(key), json!({ "key": name_of(key), "value": value, "lease": lease.unwrap_or(0) }))
    }

    fn delete(&mut self) -> Value {
        let keys = Keys::random(self.random);
        self.write(keys.set(), self.keys(keys))
    }

    fn txn(&mut self, depth: usize) -> Value {
        let names = self.either(["compare", "success", "failure"], ["compares", "then_ops", "else_ops"]);
        let mut txn = json!({});
        if self.random.random_bool(0.4) {
            let mut compare = self.read();
            compare["version"] = self.random.random_range(0..2).into();
            txn[names[0]] = json!([compare]);
        }
        for (branch, ops_max) in [(names[1], 2), (names[2], 1)] {
            txn[branch] = (0..self.random.random_range(0..=ops_max)).map(|_| self.op(depth)).collect();
        }
        txn
    }

    fn op(&mut self, depth: usize) -> Value {
        let (name, op) = match self.random.random_range(0..if depth < DEPTH_MAX { 5 } else { 3 }) {
            0 => (self.either("request_put", "put"), self.put()),
            1 => (self.either("request_delete_range", "delete"), self.delete()),
            2 => (self.either("request_range", "range"), self.read()),
            _ => (self.either("request_txn", "txn"), self.txn(depth + 1)),
        };
        json!({ name: op })
    }
}
