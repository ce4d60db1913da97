//! Conversions from Python. They copy the data, so that a request holds no Python object.

use std::time::Duration;

use pyo3::{exceptions::PyTypeError, prelude::*, pybacked::PyBackedBytes, types::PyString};
use quorate::{
    Bytes, CallOptions, Compare, CompareTarget, Consistency, Delete, Guard, KeyRange, Level, LockMode,
    Member, Op, Operator, Put, Range, recipes::LockOptions,
};

use crate::{answers::class, error::invalid};

/// The longest time. It exceeds any lease, and can still be added to a clock's reading.
const SECONDS_MAX: f64 = 1e10;

/// An argument of one of Quorate's types.
pub struct Arg<T>(pub T);

pub type Seconds = Arg<Duration>;

impl From<Seconds> for Duration {
    fn from(seconds: Seconds) -> Duration {
        seconds.0
    }
}

type Object<'py> = Bound<'py, PyAny>;

pub trait Argument: Sized {
    fn from_python(object: &Object<'_>) -> PyResult<Self>;
}

impl<T: Argument> FromPyObject<'_, '_> for Arg<T> {
    type Error = PyErr;

    fn extract(object: Borrowed<'_, '_, PyAny>) -> PyResult<Self> {
        T::from_python(&object).map(Arg)
    }
}

fn field<T: Argument>(object: &Object<'_>, name: &str) -> PyResult<T> {
    T::from_python(&object.getattr(name)?)
}

fn is(object: &Object<'_>, name: &str) -> PyResult<bool> {
    object.is_instance(&class(object.py(), name)?)
}

fn expected<T>(what: &str, object: &Object<'_>) -> PyResult<T> {
    Err(PyTypeError::new_err(format!("expected {what}, not {}", object.get_type().name()?)))
}

fn refuse<T>(why: impl ToString) -> PyResult<T> {
    Err(invalid(why).into())
}

impl<T: Argument> Argument for Option<T> {
    fn from_python(object: &Object<'_>) -> PyResult<Self> {
        (!object.is_none()).then(|| T::from_python(object)).transpose()
    }
}

impl<T: Argument> Argument for Vec<T> {
    fn from_python(object: &Object<'_>) -> PyResult<Self> {
        object.try_iter()?.map(|item| T::from_python(&item?)).collect()
    }
}

impl Argument for bool {
    fn from_python(object: &Object<'_>) -> PyResult<Self> {
        object.is_truthy()
    }
}

impl Argument for u64 {
    fn from_python(object: &Object<'_>) -> PyResult<Self> {
        object.extract()
    }
}

impl Argument for String {
    fn from_python(object: &Object<'_>) -> PyResult<Self> {
        object.extract()
    }
}

impl Argument for Duration {
    fn from_python(object: &Object<'_>) -> PyResult<Self> {
        match object.extract::<f64>() {
            Ok(seconds) if seconds >= 0.0 => Ok(Duration::from_secs_f64(seconds.min(SECONDS_MAX))),
            Ok(seconds) => refuse(format!("a time must be 0 or more seconds, not {seconds}")),
            Err(_) => expected("a number of seconds", object),
        }
    }
}

impl Argument for Bytes {
    fn from_python(object: &Object<'_>) -> PyResult<Self> {
        if let Ok(text) = object.cast::<PyString>() {
            return Ok(Bytes::copy_from_slice(text.to_str()?.as_bytes()));
        }
        match object.extract::<PyBackedBytes>() {
            Ok(bytes) => Ok(Bytes::copy_from_slice(&bytes)),
            Err(_) => expected("str or bytes", object),
        }
    }
}

impl Argument for KeyRange {
    fn from_python(object: &Object<'_>) -> PyResult<Self> {
        match Bytes::from_python(object) {
            Err(_) if is(object, "Prefix")? => Ok(KeyRange::prefix(field::<Bytes>(object, "prefix")?)),
            Err(_) if is(object, "Interval")? => {
                Ok(KeyRange { start: field(object, "start")?, end: field(object, "end")? })
            }
            key => key.map(KeyRange::key),
        }
    }
}

impl Argument for Guard {
    fn from_python(object: &Object<'_>) -> PyResult<Self> {
        if !is(object, "Guard")? {
            return expected("a Guard, such as `lock.guard`", object);
        }
        Ok(Guard { owner_key: field(object, "owner_key")?, fencing_token: field(object, "token")? })
    }
}

impl Argument for Member {
    fn from_python(object: &Object<'_>) -> PyResult<Self> {
        if !is(object, "Member")? {
            return expected("a Member, as `members` returns", object);
        }
        Ok(Member {
            id: field(object, "id")?,
            peer_addr: field(object, "peer_address")?,
            client_addr: field::<Option<String>>(object, "client_address")?.unwrap_or_default(),
            voter: field(object, "is_voter")?,
            is_leader: field(object, "is_leader")?,
            is_replica: field(object, "is_read_replica")?,
            replaces: field::<Option<u64>>(object, "replaces")?.unwrap_or_default(),
            is_expected: field(object, "is_expected")?,
        })
    }
}

/// Takes `(timeout, guards)`.
impl Argument for CallOptions {
    fn from_python(object: &Object<'_>) -> PyResult<Self> {
        let (Arg(timeout), Arg(guards)) = object.extract()?;
        Ok(CallOptions { timeout, guards, ..CallOptions::default() })
    }
}

/// Takes `(level, max_age, min_revision, route)`.
impl Argument for Consistency {
    fn from_python(object: &Object<'_>) -> PyResult<Self> {
        let (level, Arg(max_age), Arg(min_revision), route): (String, _, _, String) = object.extract()?;
        let named = level.parse::<Level>().map_err(invalid)?;
        let Some(level) = named.with_argument(max_age, min_revision) else {
            return refuse(
                "the level \"bounded\" needs max_age, \"session\" needs min_revision, and no other takes them",
            );
        };
        Ok(Consistency { level, route: route.parse().map_err(invalid)? })
    }
}

/// Takes `(name, value, ttl, wait, shared, permits)`.
impl Argument for LockOptions {
    fn from_python(object: &Object<'_>) -> PyResult<Self> {
        let (Arg(name), Arg(value), Arg(ttl), Arg(wait), Arg(shared), permits) = object.extract()?;
        let mode = match (shared, permits) {
            (false, None) => LockMode::Exclusive,
            (true, None) => LockMode::Shared,
            (false, Some(permits)) => LockMode::Permits(permits),
            (true, Some(_)) => return refuse("a shared lock has no permits: omit one of the two"),
        };
        Ok(LockOptions { name, mode, ttl, wait, value })
    }
}

impl Argument for Put {
    fn from_python(object: &Object<'_>) -> PyResult<Self> {
        let (key, value) = (field(object, "key")?, field(object, "value")?);
        Ok(Put { key, value, lease: field(object, "lease")?, prev_kv: field(object, "prev_kv")? })
    }
}

impl Argument for Delete {
    fn from_python(object: &Object<'_>) -> PyResult<Self> {
        Ok(Delete { keys: field(object, "keys")?, prev_kv: field(object, "prev_kv")? })
    }
}

impl Argument for Range {
    fn from_python(object: &Object<'_>) -> PyResult<Self> {
        Ok(Range {
            limit: field(object, "limit")?,
            descending: field(object, "descending")?,
            keys_only: field(object, "keys_only")?,
            ..Range::new(field(object, "keys")?)
        })
    }
}

impl Argument for Op {
    fn from_python(object: &Object<'_>) -> PyResult<Self> {
        if is(object, "Put")? {
            Put::from_python(object).map(Op::Put)
        } else if is(object, "Delete")? {
            Delete::from_python(object).map(Op::Delete)
        } else if is(object, "Get")? {
            Range::from_python(object).map(Op::Range)
        } else {
            expected("Put, Delete or Get", object)
        }
    }
}

impl Argument for Compare {
    fn from_python(object: &Object<'_>) -> PyResult<Self> {
        if !is(object, "Compare")? {
            return expected("Compare", object);
        }
        let operator = match object.getattr("operator")?.extract()? {
            "==" => Operator::Equal,
            "!=" => Operator::NotEqual,
            "<" => Operator::Less,
            ">" => Operator::Greater,
            other => return refuse(format!("{other:?} is not an operator: use ==, !=, < or >")),
        };
        let target = match object.getattr("target")?.extract()? {
            "value" => CompareTarget::Value(field(object, "operand")?),
            "version" => CompareTarget::Version(field(object, "operand")?),
            "create_revision" => CompareTarget::CreateRevision(field(object, "operand")?),
            "mod_revision" => CompareTarget::ModRevision(field(object, "operand")?),
            "lease" => CompareTarget::Lease(field(object, "operand")?),
            other => {
                let known = "value, version, create_revision, mod_revision or lease";
                return refuse(format!("cannot compare {other:?}: use {known}"));
            }
        };
        Ok(Compare { keys: field(object, "keys")?, operator, target })
    }
}
