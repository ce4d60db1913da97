//! Keys, values, and the operations on them.

use bytes::Bytes;

use super::{IntoBytes, LeaseId, Revision};

/// A range of keys, `start <= key < end`. Without an end, the range has no upper bound.
///
/// Keys are compared as bytes. Wherever a range is expected, a single key can be passed instead:
///
/// ```
/// # use quorate_types as quorate;
/// use quorate::KeyRange;
///
/// let users = KeyRange::prefix("user/");
/// assert!(users.contains(b"user/alice"));
/// assert!(!users.contains(b"users"));
///
/// let alice: KeyRange = "user/alice".into();
/// assert!(!alice.contains(b"user/alice2"));
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct KeyRange {
    /// The first key, inclusive.
    pub start: Bytes,
    /// The end, exclusive. `None` means no upper bound.
    pub end: Option<Bytes>,
}

impl KeyRange {
    /// The range that contains exactly one key.
    ///
    /// ```
    /// # use quorate_types as quorate;
    /// use quorate::KeyRange;
    ///
    /// let alice = KeyRange::key("user/alice");
    /// assert!(alice.contains(b"user/alice") && !alice.contains(b"user/alice2"));
    /// ```
    pub fn key(key: impl IntoBytes) -> Self {
        let start = key.into_bytes();
        let mut end = Vec::with_capacity(start.len() + 1);
        end.extend_from_slice(&start);
        end.push(0);
        KeyRange { start, end: Some(end.into()) }
    }

    /// All keys that begin with `prefix`. An empty prefix selects all keys.
    pub fn prefix(prefix: impl IntoBytes) -> Self {
        let start = prefix.into_bytes();
        let end = start.iter().rposition(|byte| *byte != 0xff).map(|last| {
            let mut end = start[..=last].to_vec();
            end[last] += 1;
            end.into()
        });
        KeyRange { start, end }
    }

    /// All keys in the store.
    ///
    /// ```
    /// # use quorate_types as quorate;
    /// use quorate::KeyRange;
    ///
    /// assert!(KeyRange::all().contains(b"user/alice"));
    /// assert_eq!(KeyRange::all(), KeyRange::prefix(""));
    /// ```
    pub fn all() -> Self {
        KeyRange { start: Bytes::new(), end: None }
    }

    /// The keys from `start`, inclusive, to `end`, exclusive. If there is an end, you can also write `start..end`.
    ///
    /// ```
    /// # use quorate_types as quorate;
    /// use quorate::{KeyRange, bytes};
    ///
    /// let january = KeyRange::interval("log/01-01", Some(bytes("log/02-01")));
    /// assert!(january.contains(b"log/01-01") && !january.contains(b"log/02-01"));
    /// assert_eq!(january, ("log/01-01".."log/02-01").into());
    /// ```
    pub fn interval(start: impl IntoBytes, end: Option<Bytes>) -> Self {
        KeyRange { start: start.into_bytes(), end }
    }

    /// Returns the key if the range contains exactly one.
    ///
    /// ```
    /// # use quorate_types as quorate;
    /// use quorate::KeyRange;
    ///
    /// assert_eq!(KeyRange::key("user/alice").single(), Some(&"user/alice".into()));
    /// assert_eq!(KeyRange::prefix("user/").single(), None);
    /// ```
    pub fn single(&self) -> Option<&Bytes> {
        let end = self.end.as_ref()?;
        let one = end.len() == self.start.len() + 1 && end.ends_with(&[0]) && end.starts_with(&self.start);
        one.then_some(&self.start)
    }

    /// Whether the range contains `key`.
    pub fn contains(&self, key: &[u8]) -> bool {
        *self.start <= *key && self.end.as_ref().is_none_or(|end| *key < **end)
    }

    /// Whether the range cannot contain any key.
    ///
    /// ```
    /// # use quorate_types as quorate;
    /// use quorate::KeyRange;
    ///
    /// assert!(KeyRange::interval("z", Some("a".into())).is_empty());
    /// assert!(!KeyRange::interval("z", None).is_empty());
    /// ```
    pub fn is_empty(&self) -> bool {
        self.end.as_ref().is_some_and(|end| *end <= self.start)
    }
}

/// Converts a key into the range that contains only that key.
impl<K: IntoBytes> From<K> for KeyRange {
    fn from(key: K) -> Self {
        KeyRange::key(key)
    }
}

/// Converts `start..end` into the keys from `start`, inclusive, to `end`, exclusive.
impl<K: IntoBytes> From<std::ops::Range<K>> for KeyRange {
    fn from(keys: std::ops::Range<K>) -> Self {
        KeyRange::interval(keys.start, Some(keys.end.into_bytes()))
    }
}

/// A key, its value, and the revisions that wrote it.
///
/// ```
/// # use quorate_types as quorate;
/// use quorate::{Compare, KeyValue};
///
/// // This condition fails if the key has changed since it was read.
/// fn unchanged(kv: KeyValue) -> Compare {
///     Compare::mod_revision(kv.key, kv.mod_revision)
/// }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyValue {
    /// The key.
    pub key: Bytes,
    /// The value. Empty if the request asked for keys only.
    pub value: Bytes,
    /// The revision that created the key. A key that is deleted and put again gets a new create revision.
    pub create_revision: Revision,
    /// The revision at which the key was last modified.
    pub mod_revision: Revision,
    /// The number of puts since the key was created: 1 for a new key.
    pub version: u64,
    /// The lease that the key is attached to, or 0 for none. The key is deleted when the lease expires or is
    /// revoked.
    pub lease: LeaseId,
}

impl KeyValue {
    /// The key as text.
    ///
    /// # Errors
    /// `Decode` if it is not UTF-8.
    pub fn key_text(&self) -> Result<&str, crate::Error> {
        str::from_utf8(&self.key)
            .map_err(|_| self.undecodable(format!("the key {:?} is not UTF-8", self.key)))
    }

    /// The value as text.
    ///
    /// # Errors
    /// `Decode` if it is not UTF-8.
    pub fn text(&self) -> Result<&str, crate::Error> {
        str::from_utf8(&self.value)
            .map_err(|_| self.undecodable(format!("the value of {:?} is not UTF-8", self.key)))
    }

    fn undecodable(&self, why: String) -> crate::Error {
        crate::Error::Decode { key: self.key.clone(), why }
    }
}

/// A request to set a key.
///
/// ```
/// # use quorate_types as quorate;
/// use quorate::Put;
///
/// let put = Put { key: "greeting".into(), value: "hello".into(), ..Put::default() };
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Put {
    /// The key: non-empty and at most `Limits::key_bytes_max` bytes.
    pub key: Bytes,
    /// The value: at most `Limits::value_bytes_max` bytes. It may be empty.
    pub value: Bytes,
    /// The lease to attach the key to, or 0 for none. The key is deleted when the lease expires or is
    /// revoked.
    pub lease: LeaseId,
    /// Whether to return the pair that this put replaces.
    pub prev_kv: bool,
}

/// A request to delete keys.
///
/// ```
/// # use quorate_types as quorate;
/// use quorate::{Delete, KeyRange};
///
/// let delete = Delete { keys: KeyRange::prefix("users/"), prev_kv: true };
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delete {
    /// The keys to delete.
    pub keys: KeyRange,
    /// Whether to return the deleted pairs.
    pub prev_kv: bool,
}

/// The sort order of a range read. Pairs that compare equal are ordered by key.
///
/// ```
/// # use quorate_types as quorate;
/// use quorate::{KeyRange, Range, SortBy};
///
/// let oldest_first = Range { sort_by: SortBy::CreateRevision, ..Range::new(KeyRange::all()) };
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SortBy {
    /// By key, as bytes.
    #[default]
    Key,
    /// By [`KeyValue::version`].
    Version,
    /// By [`KeyValue::create_revision`].
    CreateRevision,
    /// By [`KeyValue::mod_revision`].
    ModRevision,
    /// By value, as bytes.
    Value,
}

/// A request to read a range of keys.
///
/// ```
/// # use quorate_types as quorate;
/// use quorate::{KeyRange, Range};
///
/// let first_ten = Range { limit: 10, ..Range::new(KeyRange::prefix("users/")) };
/// let changed_recently = Range { min_mod_revision: 42, ..first_ten };
/// assert!(changed_recently.has_revision_bounds());
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Range {
    /// The keys to read.
    pub keys: KeyRange,
    /// The revision to read at. 0 reads the newest one and is the only value allowed in a
    /// transaction.
    pub revision: Revision,
    /// The maximum number of pairs to return. 0 means that only the member's limits apply
    /// (`Limits::range_pairs_max` and `Limits::range_bytes_max`).
    pub limit: u64,
    /// The sort order of the result.
    pub sort_by: SortBy,
    /// Sorts in descending order.
    pub descending: bool,
    /// Omits the values.
    pub keys_only: bool,
    /// Returns only the number of matching keys.
    pub count_only: bool,
    /// Skips pairs with a lower `mod_revision`. 0 means no bound.
    pub min_mod_revision: Revision,
    /// Skips pairs with a higher `mod_revision`. 0 means no bound.
    pub max_mod_revision: Revision,
    /// Skips pairs with a lower `create_revision`. 0 means no bound.
    pub min_create_revision: Revision,
    /// Skips pairs with a higher `create_revision`. 0 means no bound.
    pub max_create_revision: Revision,
}

impl Range {
    /// Reads all pairs in `keys` at the newest revision, sorted by key.
    pub fn new(keys: KeyRange) -> Self {
        Range {
            keys,
            revision: 0,
            limit: 0,
            sort_by: SortBy::Key,
            descending: false,
            keys_only: false,
            count_only: false,
            min_mod_revision: 0,
            max_mod_revision: 0,
            min_create_revision: 0,
            max_create_revision: 0,
        }
    }

    /// Whether the request filters pairs by revision.
    pub fn has_revision_bounds(&self) -> bool {
        let bounds = [
            self.min_mod_revision,
            self.max_mod_revision,
            self.min_create_revision,
            self.max_create_revision,
        ];
        bounds != [0; 4]
    }
}

/// The result of a range read.
///
/// ```
/// # use quorate_types as quorate;
/// use quorate::RangeResult;
///
/// // The next page starts at the last key followed by a zero byte.
/// fn next_start(page: &RangeResult) -> Option<Vec<u8>> {
///     let last = page.kvs.last()?;
///     page.more.then(|| [&last.key[..], b"\0"].concat())
/// }
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RangeResult {
    /// The pairs, in the requested order.
    pub kvs: Vec<KeyValue>,
    /// The number of matching keys, including those beyond the limit.
    pub count: u64,
    /// Whether a limit cut the result short.
    pub more: bool,
}

/// A request to stream a range of any size, read at a single revision.
///
/// ```
/// # use quorate_types as quorate;
/// use quorate::{KeyRange, Scan};
///
/// let names = Scan { keys: KeyRange::prefix("users/"), revision: 0, keys_only: true };
/// ```
#[derive(Clone, Debug)]
pub struct Scan {
    /// The keys to read.
    pub keys: KeyRange,
    /// The revision to read at. 0 uses the newest one when the scan begins.
    pub revision: Revision,
    /// Omits the values.
    pub keys_only: bool,
}

/// The operator of a [`Compare`]. The stored value is the left operand.
///
/// ```
/// # use quorate_types as quorate;
/// use quorate::{Compare, Operator};
///
/// let not_done = Compare { operator: Operator::NotEqual, ..Compare::value("jobs/42", "done") };
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operator {
    /// `=`
    Equal,
    /// `!=`
    NotEqual,
    /// `>`
    Greater,
    /// `<`
    Less,
}

/// The attribute of a key that a [`Compare`] checks, with the value to compare it to.
///
/// ```
/// # use quorate_types as quorate;
/// use quorate::{Compare, CompareTarget, KeyRange, Operator};
///
/// // No existing key under `config/` was written at revision 42 or later.
/// let unchanged = Compare {
///     keys: KeyRange::prefix("config/"),
///     operator: Operator::Less,
///     target: CompareTarget::ModRevision(42),
/// };
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CompareTarget {
    /// The value. Every comparison with the value of a missing key is false, even
    /// [`Operator::NotEqual`].
    Value(Bytes),
    /// [`KeyValue::version`], which is 0 for a missing key.
    Version(u64),
    /// [`KeyValue::create_revision`], which is 0 for a missing key.
    CreateRevision(Revision),
    /// [`KeyValue::mod_revision`], which is 0 for a missing key.
    ModRevision(Revision),
    /// [`KeyValue::lease`], which is 0 for a missing key and for a key without a lease.
    Lease(LeaseId),
}

/// A condition of a transaction.
///
/// For a range, the condition must hold for every existing key in it. If the range contains no keys, the
/// condition is evaluated once, as if for a missing key.
///
/// ```
/// # use quorate_types as quorate;
/// use quorate::{Compare, Op};
///
/// // Compare-and-swap: change the value only if it is still the one that was read.
/// let unchanged = Compare::value("leader", "alice");
/// let replace = Op::put("leader", "bob");
///
/// // Create a key only if it does not exist.
/// let absent = Compare::missing("leader");
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Compare {
    /// The keys to compare.
    pub keys: KeyRange,
    /// The operator, with the stored value on its left: `stored > operand`.
    pub operator: Operator,
    /// The attribute to compare, and the operand.
    pub target: CompareTarget,
}

impl Compare {
    /// True if the key exists.
    ///
    /// ```
    /// # use quorate_types as quorate;
    /// use quorate::{Compare, CompareTarget, Operator};
    ///
    /// let exists = Compare::exists("leader");
    /// assert_eq!((exists.operator, exists.target), (Operator::Greater, CompareTarget::Version(0)));
    /// ```
    pub fn exists(key: impl IntoBytes) -> Self {
        Compare::one(key, Operator::Greater, CompareTarget::Version(0))
    }

    /// True if the key does not exist.
    pub fn missing(key: impl IntoBytes) -> Self {
        Compare::one(key, Operator::Equal, CompareTarget::Version(0))
    }

    /// True if the key exists and has this value.
    pub fn value(key: impl IntoBytes, value: impl IntoBytes) -> Self {
        Compare::one(key, Operator::Equal, CompareTarget::Value(value.into_bytes()))
    }

    /// True if the key was last modified at this revision.
    ///
    /// ```
    /// # use quorate_types as quorate;
    /// use quorate::Compare;
    ///
    /// // Unlike a comparison of values, this detects a key that was changed and changed back.
    /// let unchanged = Compare::mod_revision("balance", 42);
    /// ```
    pub fn mod_revision(key: impl IntoBytes, revision: Revision) -> Self {
        Compare::one(key, Operator::Equal, CompareTarget::ModRevision(revision))
    }

    fn one(key: impl IntoBytes, operator: Operator, target: CompareTarget) -> Self {
        Compare { keys: KeyRange::key(key), operator, target }
    }
}

/// An operation in a transaction. It sees the effects of the operations before it.
///
/// ```
/// # use quorate_types as quorate;
/// use quorate::{KeyRange, Op};
///
/// let create = Op::put("user/alice", "admin");
/// let delete_one = Op::delete("user/bob");
/// let read_all = Op::get(KeyRange::prefix("user/"));
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Op {
    /// Sets a key.
    Put(Put),
    /// Deletes keys.
    Delete(Delete),
    /// Reads keys as they are at this point in the transaction.
    Range(Range),
    /// Runs a nested transaction.
    Txn(Txn),
}

impl Op {
    /// Sets a key.
    pub fn put(key: impl IntoBytes, value: impl IntoBytes) -> Self {
        Op::Put(Put { key: key.into_bytes(), value: value.into_bytes(), ..Put::default() })
    }

    /// Deletes one key or a range of keys.
    pub fn delete(keys: impl Into<KeyRange>) -> Self {
        Op::Delete(Delete { keys: keys.into(), prev_kv: false })
    }

    /// Reads one key or a range of keys.
    pub fn get(keys: impl Into<KeyRange>) -> Self {
        Op::Range(Range::new(keys.into()))
    }
}

/// A transaction: `then_ops` run if all `compares` hold, `else_ops` otherwise. All changes share
/// one revision.
///
/// The comparisons of a nested transaction see the writes that come before it. In the etcd API, all
/// comparisons see the state from before the outermost transaction.
///
/// ```
/// # use quorate_types as quorate;
/// use quorate::{Compare, Op, Txn};
///
/// let claim = Txn {
///     compares: vec![Compare::missing("seat")],
///     then_ops: vec![Op::put("seat", "ann")],
///     else_ops: vec![Op::get("seat")],
/// };
/// assert_eq!(claim.ops().count(), 2);
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Txn {
    /// The conditions. If there are none, `then_ops` run.
    pub compares: Vec<Compare>,
    /// The operations to run if all conditions hold.
    pub then_ops: Vec<Op>,
    /// The operations to run if a condition fails.
    pub else_ops: Vec<Op>,
}

impl Txn {
    /// The operations of both branches. A nested transaction counts as one operation.
    pub fn ops(&self) -> impl Iterator<Item = &Op> {
        self.then_ops.iter().chain(&self.else_ops)
    }

    /// Whether the transaction has no put and no delete, in either branch and at any depth. Without guards
    /// and a session, such a transaction is a linearizable read and adds nothing to the log.
    ///
    /// ```
    /// # use quorate_types as quorate;
    /// use quorate::{Op, Txn};
    ///
    /// assert!(Txn { then_ops: vec![Op::get("a"), Op::get("b")], ..Txn::default() }.is_read_only());
    /// ```
    pub fn is_read_only(&self) -> bool {
        self.ops().all(|op| match op {
            Op::Put(_) | Op::Delete(_) => false,
            Op::Range(_) => true,
            Op::Txn(nested) => nested.is_read_only(),
        })
    }
}

/// The result of a delete.
///
/// ```
/// # use quorate_types as quorate;
/// use quorate::DeleteResult;
///
/// // If several workers delete the same job, only one of them gets a count of 1.
/// fn claimed_job(result: &DeleteResult) -> bool {
///     result.deleted == 1
/// }
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeleteResult {
    /// The number of deleted keys.
    pub deleted: u64,
    /// The deleted pairs, if the request asked for them.
    pub prev_kvs: Vec<KeyValue>,
}

/// The result of one operation in a transaction.
///
/// ```
/// # use quorate_types as quorate;
/// use quorate::{KeyValue, OpResult};
///
/// fn pairs_read(result: &OpResult) -> &[KeyValue] {
///     match result {
///         OpResult::Range(range) => &range.kvs,
///         _ => &[],
///     }
/// }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OpResult {
    /// A put. Carries the previous pair if it was requested and the key existed.
    Put(Option<KeyValue>),
    /// A delete.
    Delete(DeleteResult),
    /// A range read.
    Range(RangeResult),
    /// A nested transaction.
    Txn(TxnResult),
}

/// The result of a transaction.
///
/// ```
/// # use quorate_types as quorate;
/// use quorate::{KeyValue, OpResult, TxnResult};
///
/// // After a failed compare-and-swap, `or_else(Op::get(key))` returns the current pair.
/// fn conflict(txn: &TxnResult) -> Option<&KeyValue> {
///     match txn.results.first()? {
///         OpResult::Range(range) if !txn.succeeded => range.kvs.first(),
///         _ => None,
///     }
/// }
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TxnResult {
    /// Whether all conditions held.
    pub succeeded: bool,
    /// One result for each operation of the branch that ran.
    pub results: Vec<OpResult>,
}
