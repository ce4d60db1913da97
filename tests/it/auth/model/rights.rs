//! The model of permissions. There are a few keys, and a set has one bit for each key and one for the gap after it.

use rand::{RngExt, rngs::StdRng};
use serde_json::{Value, json};

pub const KEYS: usize = 5;
pub const USERS: [&str; 2] = ["ann", "bob"];
pub const ROLES: [&str; 3] = ["first", "second", "third"];

/// A role with this many permissions loses one before it gets another.
const PERMISSIONS_MAX: usize = 3;

pub fn name_of(key: usize) -> String {
    format!("key-{key}")
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Set(u32);

impl Set {
    pub const NONE: Set = Set(0);

    pub fn key(key: usize) -> Set {
        Set(1 << (2 * key))
    }

    pub fn or(self, other: Set) -> Set {
        Set(self.0 | other.0)
    }

    pub fn and(self, other: Set) -> Set {
        Set(self.0 & other.0)
    }

    pub fn covers(self, other: Set) -> bool {
        self.and(other) == other
    }
}

/// One key, or the keys from `start` up to `end`. An end of [`KEYS`] means that there is none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Keys {
    start: usize,
    end: Option<usize>,
}

impl Keys {
    pub fn random(random: &mut StdRng) -> Keys {
        let start = random.random_range(0..KEYS);
        Keys { start, end: random.random_bool(0.6).then(|| random.random_range(start + 1..=KEYS)) }
    }

    pub fn set(self) -> Set {
        self.end.map_or(Set::key(self.start), |end| Set(Set::key(end).0 - Set::key(self.start).0))
    }

    pub fn etcd(self) -> Value {
        let end = self.end.map(|end| if end == KEYS { "\0".to_owned() } else { name_of(end) });
        json!({ "key": name_of(self.start), "range_end": end.unwrap_or_default() })
    }

    pub fn native(self) -> Value {
        match self.end {
            None => json!({ "key": name_of(self.start) }),
            Some(KEYS) => json!({ "interval": { "start": name_of(self.start) } }),
            Some(end) => json!({ "interval": { "start": name_of(self.start), "end": name_of(end) } }),
        }
    }
}

#[derive(Default)]
pub struct UserRights {
    pub reads: Set,
    pub writes: Set,
}

#[derive(Debug, Default)]
pub struct Rights {
    permissions: [Vec<(Keys, &'static str)>; ROLES.len()],
    has_role: [[bool; ROLES.len()]; USERS.len()],
}

impl Rights {
    pub fn of(&self, user: usize) -> UserRights {
        let granted = |wanted| {
            let roles = self.permissions.iter().zip(self.has_role[user]).filter(|(_, has)| *has);
            let permissions = roles.flat_map(|(role, _)| role).filter(|(_, access)| access.contains(wanted));
            permissions.fold(Set::NONE, |set, (keys, _)| set.or(keys.set()))
        };
        UserRights { reads: granted("READ"), writes: granted("WRITE") }
    }

    /// Makes a random change, and returns the call that makes it in the cluster.
    pub fn change(&mut self, random: &mut StdRng) -> (&'static str, Value) {
        let (user, role) = (random.random_range(0..USERS.len()), random.random_range(0..ROLES.len()));
        let (has_role, permissions) = (&mut self.has_role[user][role], &mut self.permissions[role]);
        let (user, role) = (USERS[user], ROLES[role]);
        if random.random_bool(if *has_role { 0.2 } else { 0.7 }) {
            *has_role = !*has_role;
            return match *has_role {
                true => ("UserGrantRole", json!({ "user": user, "role": role })),
                false => ("UserRevokeRole", json!({ "name": user, "role": role })),
            };
        }
        if permissions.len() == PERMISSIONS_MAX {
            let mut request = permissions.remove(random.random_range(0..PERMISSIONS_MAX)).0.etcd();
            request["role"] = role.into();
            return ("RoleRevokePermission", request);
        }
        let access = ["READ", "WRITE", "READWRITE", "READWRITE"][random.random_range(0..4)];
        let keys = Keys::random(random);
        permissions.retain(|(other, _)| *other != keys);
        permissions.push((keys, access));
        let mut perm = keys.etcd();
        perm["permType"] = access.into();
        ("RoleGrantPermission", json!({ "name": role, "perm": perm }))
    }
}
