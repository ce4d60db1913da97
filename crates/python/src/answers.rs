//! Conversions to Python. The classes are in `quorate/_answers.py`, and their fields have the same order there.

use std::time::Duration;

use pyo3::{
    IntoPyObjectExt, intern,
    prelude::*,
    sync::PyOnceLock,
    types::{PyBytes, PyString},
};
use quorate::{
    Bytes, Conflict, DeleteResult, ElectionLeader, Evidence, GetAnswer, Guard, Header, KeyValue, LeaseInfo,
    Member, MemberRole, OpResult, RangeAnswer, Status, TxnResult, WatchEvent, WriteAnswer,
};
use quorate_client::pb::v1::{StatusResponse, status_response};

use crate::{
    error::CallError,
    feed::Feed,
    mirror::{Mirror, Snapshot},
    open::SecretRequest,
};

/// A value that a call can return to Python.
pub trait Answer: Send + 'static {
    fn into_python(self, py: Python<'_>) -> PyResult<Py<PyAny>>;
}

/// Looks up a public class of the package.
pub fn class<'py>(
    py: Python<'py>,
    name: impl IntoPyObject<'py, Target = PyString>,
) -> PyResult<Bound<'py, PyAny>> {
    static PACKAGE: PyOnceLock<Py<PyModule>> = PyOnceLock::new();
    PACKAGE.get_or_try_init(py, || py.import("quorate").map(Bound::unbind))?.bind(py).getattr(name)
}

/// A scan that has begun. An empty chunk marks its end, because a feed also ends when it is closed.
pub struct OpenScan {
    pub chunks: Feed,
    pub evidence: Evidence,
    pub header: Header,
}

/// The result of a probe, from a member in this process or in another worker.
pub struct Verdict {
    pub is_ok: bool,
    pub text: String,
}

impl From<quorate::Verdict> for Verdict {
    fn from(verdict: quorate::Verdict) -> Verdict {
        Verdict { is_ok: verdict.is_ok(), text: verdict.to_string() }
    }
}

/// Creates an instance of a Python class.
macro_rules! instance {
    ($py:ident, $class:ident($($field:expr),*)) => {
        class($py, intern!($py, stringify!($class)))?.call1(($($field.into_python($py)?,)*)).map(Bound::unbind)
    };
}

/// Converts each type to an instance of a Python class.
macro_rules! records {
    ($($it:ident: $type:ty => $class:ident($($field:expr),*);)*) => {$(
        impl Answer for $type {
            fn into_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
                let $it = self;
                instance!(py, $class($($field),*))
            }
        }
    )*};
}

records! {
    it: Header => Header(it.cluster_id, it.member_id, it.term, it.revision, it.applied_index, it.request_id);
    it: KeyValue => KeyValue(it.key, it.value, it.create_revision, it.mod_revision, it.version, it.lease);
    it: Evidence => Evidence(
        it.level_asked.name(), it.level_served.name(), it.mechanism.name(), it.served_by, it.role.name(),
        it.leader_id, it.read_index, it.staleness_bound, it.leader_contact_age, it.waited.quorum, it.waited.apply
    );
    it: GetAnswer => GetAnswer(it.kv, it.evidence, it.header);
    it: RangeAnswer => RangeAnswer(it.result.kvs, it.result.count, it.result.more, it.evidence, it.header);
    it: WriteAnswer<Option<KeyValue>> => PutAnswer(it.result, it.header);
    it: WriteAnswer<DeleteResult> => DeleteAnswer(it.result.deleted, it.result.prev_kvs, it.header);
    it: WriteAnswer<TxnResult> => TxnAnswer(it.result.succeeded, it.result.results, it.header);
    it: WatchEvent => Event(it.deleted, it.kv, it.prev_kv);
    it: ElectionLeader => LeaderAnswer(it.leader, it.header);
    it: LeaseInfo => LeaseInfo(it.id, it.ttl, it.remaining, it.key_count);
    it: Guard => Guard(it.owner_key, it.fencing_token);
    it: Member => Member(
        it.id, it.peer_addr, Some(it.client_addr).filter(|address| !address.is_empty()), it.voter, it.is_leader,
        it.is_replica, Some(it.replaces).filter(|id| *id != 0), it.is_expected
    );
    it: OpenScan => Scan(it.chunks, it.evidence, it.header);
    it: Status => Status(it.role.name(), it.leader_id, it.keys, it.header, it.conflict);
    it: Verdict => Verdict(it.is_ok, it.text);
    it: StatusResponse => Status(
        MemberRole::try_from(it.role()).map_or("unknown", MemberRole::name), Some(it.leader_id).filter(|id| *id != 0),
        it.keys, Header::from(it.header.unwrap_or_default()), it.conflict
    );
    it: status_response::Conflict => Conflict(it.cause, it.is_serving, it.description);
    it: Conflict => Conflict(it.cause().name(), it.is_serving(), it.to_string());
}

impl Answer for OpResult {
    fn into_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        match self {
            OpResult::Put(prev_kv) => instance!(py, PutResult(prev_kv)),
            OpResult::Delete(it) => instance!(py, DeleteResult(it.deleted, it.prev_kvs)),
            OpResult::Range(it) => instance!(py, RangeResult(it.kvs, it.count, it.more)),
            OpResult::Txn(_) => unreachable!("Python sends no nested transactions"),
        }
    }
}

impl Answer for Feed {
    fn into_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        class(py, "Stream")?.call1((self,)).map(Bound::unbind)
    }
}

/// Leaves the conversion of each type to PyO3.
macro_rules! plain {
    ($($type:ty),*) => {$(
        impl Answer for $type {
            fn into_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
                self.into_py_any(py)
            }
        }
    )*};
}

plain!(bool, u64, &'static str, String, SecretRequest, Mirror, Snapshot);

impl Answer for () {
    fn into_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        Ok(py.None())
    }
}

impl Answer for Bytes {
    fn into_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        PyBytes::new(py, &self).into_py_any(py)
    }
}

impl Answer for Duration {
    fn into_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        self.as_secs_f64().into_py_any(py)
    }
}

impl<T: Answer> Answer for Option<T> {
    fn into_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        self.map_or_else(|| Ok(py.None()), |value| value.into_python(py))
    }
}

impl<T: Answer> Answer for Result<T, CallError> {
    fn into_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        self?.into_python(py)
    }
}

impl<T: Answer> Answer for Vec<T> {
    fn into_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        self.into_iter().map(|item| item.into_python(py)).collect::<PyResult<Vec<_>>>()?.into_py_any(py)
    }
}

impl<A: Answer, B: Answer> Answer for (A, B) {
    fn into_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        (self.0.into_python(py)?, self.1.into_python(py)?).into_py_any(py)
    }
}
