//! Compares a member with a simple model, under random permissions and requests. Each request must be denied
//! exactly if the model denies it, and no answer, event or error may reveal or change a key outside the permissions.
//!
//! `QUORATE_SEED` repeats a run, and `QUORATE_STEPS` makes it longer.

mod requests;
mod rights;

use std::collections::BTreeMap;

use rand::{RngExt, rngs::StdRng};
use serde_json::{Value, json};

use self::{
    requests::{LEASES, Needs, Request},
    rights::{KEYS, Keys, ROLES, Rights, Set, USERS, name_of},
};
use super::{
    fixture::Fixture,
    wire::{Answer, Answers, Caller, Verdict},
};
use crate::support::{random, setting};

/// The stored pairs, by the number of their key.
type Pairs = BTreeMap<usize, Value>;

struct World {
    fixture: Fixture,
    random: StdRng,
    rights: Rights,
    pairs: Pairs,
    /// The user who has granted each lease.
    owners: BTreeMap<u64, usize>,
    watches: Vec<(usize, Set, Answers)>,
    /// How often each case has occurred.
    seen: BTreeMap<&'static str, usize>,
}

impl World {
    fn caller(&self, user: usize) -> &Caller {
        [&self.fixture.ann, &self.fixture.bob][user]
    }

    async fn grant_lease(&mut self, lease: u64) {
        let owner = self.random.random_range(0..USERS.len());
        self.caller(owner).call("LeaseGrant", json!({ "ID": lease, "TTL": 3600 })).await.served();
        self.owners.insert(lease, owner);
    }

    /// Changes a right. Each watch that loses its permission must end.
    async fn change_rights(&mut self) {
        let (method, request) = self.rights.change(&mut self.random);
        self.fixture.root.call(method, request).await.served();
        for (user, keys, mut answers) in std::mem::take(&mut self.watches) {
            if self.rights.of(user).reads.covers(keys) {
                self.watches.push((user, keys, answers));
            } else {
                answers.next_change().await.denied();
                self.count("ended watches");
            }
        }
    }

    async fn watch(&mut self, user: usize) {
        let keys = Keys::random(&mut self.random);
        let (method, request) = match self.random.random() {
            true => ("etcdserverpb.Watch.Watch", json!({ "create_request": keys.etcd() })),
            false => ("v1.Watch.Watch", json!({ "create": { "watch_id": 1, "keys": keys.native() } })),
        };
        let mut answers = self.caller(user).open(method, request).await;
        if self.rights.of(user).reads.covers(keys.set()) {
            answers.next().await.served();
            self.watches.push((user, keys.set(), answers));
        } else {
            answers.next().await.denied();
        }
    }

    async fn request(&mut self, user: usize) {
        let Request { method, message, needs } = Request::random(&mut self.random);
        let answer = self.caller(user).call(method, message.clone()).await;
        let context = format!("{} with {:?}: {method} {message}: {}", USERS[user], self.rights, answer.0);
        let (is_allowed, is_served) = (self.allows(user, &needs), answer.verdict() == Verdict::Served);
        // A transaction that writes a key twice is invalid, whoever sends it.
        if needs.has_conflict {
            assert!(is_allowed || !is_served, "{context}");
        } else {
            assert_eq!(
                answer.verdict(),
                if is_allowed { Verdict::Served } else { Verdict::Denied },
                "{context}"
            );
        }
        self.count(if is_served { "served" } else { "refused" });
        let readable = self.rights.of(user).reads;
        let named = if is_served { Set::NONE } else { mentioned(&Answer(message)) };
        assert!(readable.or(named).covers(mentioned(&answer)), "a key is revealed: {context}");
        assert!(is_served || !answer.mentions("value of"), "a value is revealed: {context}");

        let changed = self.read_pairs().await;
        let writable = if is_served { self.rights.of(user).writes } else { Set::NONE };
        assert!(writable.covers(changed), "a key is changed: {context}");
        if is_served && needs.has_conflict {
            // A key that was put and deleted at once has events, but no change shows whether that happened.
            self.watches.retain(|(_, keys, _)| changed.covers(keys.and(needs.writes)));
        }
        self.expect_events(changed).await;
        if let (true, Some(lease)) = (is_served, needs.revokes) {
            self.grant_lease(lease).await;
        }
    }

    fn allows(&self, user: usize, needs: &Needs) -> bool {
        let rights = self.rights.of(user);
        let may_use = |lease: &u64, permitted: Set| {
            let attached = self.pairs.iter().filter(|(_, pair)| pair["lease"] == *lease);
            match attached.fold(Set::NONE, |set, (key, _)| set.or(Set::key(*key))) {
                Set::NONE => self.owners[lease] == user,
                keys => permitted.covers(keys),
            }
        };
        rights.reads.covers(needs.reads)
            && rights.writes.covers(needs.writes)
            && needs.attaches.iter().chain(&needs.revokes).all(|lease| may_use(lease, rights.writes))
            && needs.lists.iter().all(|lease| may_use(lease, rights.reads))
    }

    /// Reads all pairs as root, and returns the keys that have changed.
    async fn read_pairs(&mut self) -> Set {
        let all =
            self.fixture.root.call("KV.Range", json!({ "key": "\0", "range_end": "\0" })).await.served();
        let find = |key| {
            Some((key, all["kvs"].as_array()?.iter().find(|pair| pair["key"] == name_of(key))?.clone()))
        };
        let before = std::mem::replace(&mut self.pairs, (0..KEYS).filter_map(find).collect());
        let changed = (0..KEYS).filter(|key| before.get(key) != self.pairs.get(key));
        changed.fold(Set::NONE, |set, key| set.or(Set::key(key)))
    }

    /// Each watch must report the changed keys of its range, and no others.
    async fn expect_events(&mut self, changed: Set) {
        for (_, keys, answers) in
            self.watches.iter_mut().filter(|(_, keys, _)| keys.and(changed) != Set::NONE)
        {
            let events = answers.next_change().await;
            assert_eq!(mentioned(&events), keys.and(changed), "{events:?}");
            *self.seen.entry("events").or_default() += 1;
        }
    }

    fn count(&mut self, case: &'static str) {
        *self.seen.entry(case).or_default() += 1;
    }
}

/// Returns the keys that a text names. Each value contains its key.
fn mentioned(answer: &Answer) -> Set {
    (0..KEYS).filter(|key| answer.mentions(&name_of(*key))).fold(Set::NONE, |set, key| set.or(Set::key(key)))
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn nothing_outside_the_permissions_is_revealed_or_changed() {
    let mut world = World {
        fixture: Fixture::start().await,
        random: random(),
        rights: Rights::default(),
        pairs: Pairs::new(),
        owners: BTreeMap::new(),
        watches: Vec::new(),
        seen: BTreeMap::new(),
    };
    for role in ROLES {
        world.fixture.root.call("RoleAdd", json!({ "name": role })).await.served();
    }
    for lease in LEASES {
        world.grant_lease(lease).await;
    }
    // A run in which a case never occurs proves nothing about it.
    let is_varied = |world: &World| world.seen.len() == 4 && world.seen.values().all(|count| *count >= 3);
    let (steps_min, mut steps) = (setting("QUORATE_STEPS", 500), 0);
    while steps < steps_min || !is_varied(&world) {
        let user = world.random.random_range(0..USERS.len());
        match world.random.random_range(0..10) {
            0..=1 => world.change_rights().await,
            2 => world.watch(user).await,
            _ => world.request(user).await,
        }
        steps += 1;
        assert!(steps < steps_min + 20_000, "only these cases occur: {:?}", world.seen);
    }
    println!("{steps} steps: {:?}", world.seen);
}
