//! The context of a call, with the options that an etcd client can send as metadata:
//!
//! | metadata | example |
//! |---|---|
//! | `quorate-consistency` | `bounded; max-age=500ms`, `session; min-revision=7`, `eventual; route=follower` |
//! | `quorate-session` | `4611686018427387911; seq=5; ack-below=3`, or `open` for `LeaseGrant` |
//! | `quorate-guard-bin` | `1234:jobs/694d7a…`: the fencing token, and the key of the lock |
//!
//! Response metadata reports how fresh a read is and whether a write was deduplicated.
//!
//! A read has `quorate-level`, `quorate-staleness-ms` if that is known, and `quorate-own-lease` if its member asked
//! no other. An error has `quorate-reason`, and `quorate-maybe-committed` if the write may have been applied.
//!
//! In the JSON gateway, `quorate-guard-bin` is in base64, and etcd's own metadata needs the prefix `Grpc-Metadata-`.

use std::time::Duration;

use bytes::Bytes;
use quorate_types::{
    CallOptions, Consistency, Error, Evidence, Guard, Level, Revision, SessionSeq, WriteEvidence,
    input::duration,
};
use tokio::time::{Instant, timeout_at};
use tonic::{
    Request, Response, Status,
    metadata::{AsciiMetadataValue, BinaryMetadataValue, MetadataMap},
};

use super::{
    error::{DEADLINE, EtcdError},
    gate,
};
use crate::context::RpcContext;

const CONSISTENCY: &str = "quorate-consistency";
const SESSION: &str = "quorate-session";
const GUARD: &str = "quorate-guard-bin";
/// The metadata that a request can have.
pub const METADATA: [&str; 3] = [CONSISTENCY, SESSION, GUARD];
/// The metadata key for the fencing token of an acquired lock or a won election.
pub const FENCING_TOKEN: &str = "quorate-fencing-token";

/// A call from an etcd client.
#[derive(Clone, Debug)]
pub struct EtcdCall {
    pub context: RpcContext,
    consistency: Option<Consistency>,
    session: Option<SessionSeq>,
    /// Whether the lease that the client requests should be a session.
    pub opens_session: bool,
    /// Whether a stream must end when the member has no leader.
    pub needs_leader: bool,
    guards: Vec<Guard>,
}

impl EtcdCall {
    /// Splits a request into the call and its message. Fails if the metadata is invalid.
    pub fn begin<T>(request: Request<T>) -> Result<(EtcdCall, T), Status> {
        // Parse the metadata before the request is taken apart, but fail only once there is a context to log the error.
        let requested = CallMetadata::parse(request.metadata());
        let needs_leader = gate::needs_leader(request.metadata().as_ref());
        let (context, message) = RpcContext::split(request)?;

        let CallMetadata { consistency, session, opens_session, guards } =
            requested.map_err(|why| status(&context, Error::Invalid(why).into()))?;
        Ok((EtcdCall { context, consistency, session, opens_session, needs_leader, guards }, message))
    }

    /// Returns the consistency requested in the metadata, falling back to the level that etcd would use.
    pub fn consistency(&self, serializable: bool) -> Consistency {
        let level = if serializable { Level::Eventual } else { Level::Linearizable };
        self.consistency.unwrap_or(level.into())
    }

    /// Returns the options for a read. They have no timeout unless the client has set one, so that the node
    /// starts the default timeout only once the call has had its turn.
    pub fn options(&self) -> Result<CallOptions, Error> {
        let options = self.context.options_after_queueing()?;
        Ok(CallOptions { timeout: self.context.own_deadline().and(options.timeout), ..options })
    }

    /// Returns the options for a write, with the session and the guards.
    pub fn write_options(&self) -> Result<CallOptions, Error> {
        let options = self.options()?;
        self.context.memory().note_write();
        Ok(CallOptions { session: self.session, guards: self.guards.clone(), ..options })
    }

    /// Returns a copy of this call without its session. A sequence number covers only one write, so a handler
    /// that writes twice uses the copy for its second write.
    pub fn without_session(&self) -> EtcdCall {
        EtcdCall { session: None, ..self.clone() }
    }

    /// Awaits `work` that depends on other clients. Only the client's own deadline limits the wait.
    pub async fn wait_on<T>(&self, work: impl Future<Output = Result<T, Error>>) -> Result<T, EtcdError> {
        let result = match self.context.own_deadline() {
            Some(end) => timeout_at(end, work).await.map_err(|_| DEADLINE)?,
            None => work.await,
        };
        Ok(result?)
    }

    /// Converts the result of a handler.
    pub fn reply<T>(&self, result: Result<T, EtcdError>) -> Result<Response<T>, Status> {
        result.map(Response::new).map_err(|error| status(&self.context, error))
    }

    /// Converts the result of a handler that adds metadata.
    pub fn respond<T>(&self, result: Result<Response<T>, EtcdError>) -> Result<Response<T>, Status> {
        result.map_err(|error| status(&self.context, error))
    }

    pub fn status(&self, error: impl Into<EtcdError>) -> Status {
        status(&self.context, error.into())
    }
}

/// Logs an error and converts it into a status.
fn status(context: &RpcContext, error: EtcdError) -> Status {
    let is_late = context.own_deadline().is_some_and(|end| end <= Instant::now());
    let error = if is_late { error.at_deadline() } else { error };

    if let Some(cause) = &error.cause {
        context.log(cause);
    }
    error.into()
}

/// Adds a read's consistency level and staleness bound to the response metadata.
pub fn with_evidence<T>(answer: T, evidence: &Evidence) -> Response<T> {
    let mut response = Response::new(answer);
    let metadata = response.metadata_mut();

    metadata.insert("quorate-level", from_static(evidence.level_served.name()));
    if evidence.is_from_own_lease() {
        metadata.insert("quorate-own-lease", from_static("true"));
    }

    if let Some(age) = evidence.staleness_bound {
        let mut age = AsciiMetadataValue::from(age.as_nanos().div_ceil(1_000_000) as u64);
        // The value rarely repeats, so HPACK must not index it.
        age.set_sensitive(true);
        metadata.insert("quorate-staleness-ms", age);
    }
    response
}

/// Marks the answer to a write with `quorate-deduplicated` if an earlier attempt had applied the write.
pub fn with_deduplication<T>(answer: T, write: &WriteEvidence) -> Response<T> {
    let mut response = Response::new(answer);
    if write.deduplicated {
        response.metadata_mut().insert("quorate-deduplicated", from_static("true"));
    }
    response
}

fn from_static(value: &'static str) -> AsciiMetadataValue {
    AsciiMetadataValue::from_static(value)
}

/// The options in the metadata of a call.
#[derive(Debug, Default, PartialEq)]
struct CallMetadata {
    consistency: Option<Consistency>,
    session: Option<SessionSeq>,
    opens_session: bool,
    guards: Vec<Guard>,
}

impl CallMetadata {
    fn parse(metadata: &MetadataMap) -> Result<CallMetadata, String> {
        let text = |name: &str| {
            let Some(value) = metadata.get(name) else { return Ok(None) };
            if metadata.get_all(name).iter().count() > 1 {
                return Err(format!("{name} was specified more than once"));
            }
            value.to_str().map(Some).map_err(|_| format!("{name} is not ASCII"))
        };
        let guard = |value: &BinaryMetadataValue| {
            let bytes = value.to_bytes().map_err(|_| format!("{GUARD} is not base64"))?;
            guard(&bytes).ok_or_else(|| format!("{GUARD} must be a fencing token, a colon and a key"))
        };

        let session_text = text(SESSION)?;
        let opens_session = session_text == Some("open");
        Ok(CallMetadata {
            consistency: text(CONSISTENCY)?.map(consistency).transpose()?,
            session: session_text.filter(|_| !opens_session).map(session).transpose()?,
            opens_session,
            guards: metadata.get_all_bin(GUARD).iter().map(guard).collect::<Result<_, _>>()?,
        })
    }
}

/// Splits `first; name=value; …`.
fn fields(text: &str) -> (&str, impl Iterator<Item = (&str, &str)>) {
    let (first, rest) = text.split_once(';').unwrap_or((text, ""));
    let fields = rest.split(';').map(str::trim).filter(|field| !field.is_empty());
    (first.trim(), fields.map(|field| field.split_once('=').unwrap_or((field, ""))))
}

fn consistency(text: &str) -> Result<Consistency, String> {
    let (level, fields) = fields(text);
    let mut consistency = Consistency::from(level.parse::<Level>().map_err(|error| error.to_string())?);

    for (name, value) in fields {
        match (name, &mut consistency.level) {
            ("max-age", Level::Bounded { max_age }) => {
                let parsed = duration::parse(value);
                *max_age = parsed.map_err(|why| format!("{CONSISTENCY}: max-age is {value:?}: {why}"))?;
            }
            ("min-revision", Level::Session { min_revision }) => *min_revision = number(CONSISTENCY, value)?,
            ("route", _) => consistency.route = value.parse().map_err(|error: Error| error.to_string())?,
            _ => return Err(format!("{CONSISTENCY}: level {level} has no field {name:?}")),
        }
    }

    match consistency.level {
        Level::Bounded { max_age: Duration::ZERO } => {
            Err(format!("{CONSISTENCY}: level bounded needs a maximum age, such as max-age=500ms"))
        }
        _ => Ok(consistency),
    }
}

fn session(text: &str) -> Result<SessionSeq, String> {
    let (id, fields) = fields(text);
    let mut session = SessionSeq { id: number(SESSION, id)?, seq: 0, ack_below: 0 };

    for (name, value) in fields {
        match name {
            "seq" => session.seq = number(SESSION, value)?,
            "ack-below" => session.ack_below = number(SESSION, value)?,
            _ => return Err(format!("{SESSION} has no field {name:?}: expected seq or ack-below")),
        }
    }
    Ok(session)
}

fn number(name: &str, value: &str) -> Result<Revision, String> {
    value.parse().map_err(|_| format!("{name}: {value:?} is not a number"))
}

fn guard(bytes: &Bytes) -> Option<Guard> {
    let colon = bytes.iter().position(|byte| *byte == b':')?;
    let fencing_token = str::from_utf8(&bytes[..colon]).ok()?.parse().ok()?;
    Some(Guard { owner_key: bytes.slice(colon + 1..), fencing_token })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(metadata: &[(&'static str, &str)]) -> Result<CallMetadata, String> {
        let mut map = MetadataMap::new();
        for (name, value) in metadata {
            map.append(*name, value.parse().expect("ASCII"));
        }
        CallMetadata::parse(&map)
    }

    #[test]
    fn metadata_selects_the_level_the_session_and_the_guards() {
        let requested = parse(&[(CONSISTENCY, "bounded; max-age=500ms; route=follower")]).expect("valid");
        let level = Level::Bounded { max_age: Duration::from_millis(500) };
        let consistency = Consistency { level, route: quorate_types::Route::Follower };
        assert_eq!(requested.consistency, Some(consistency));
        let requested = parse(&[(SESSION, "7; seq=5; ack-below=3")]).expect("valid");
        assert_eq!(requested.session, Some(SessionSeq { id: 7, seq: 5, ack_below: 3 }));
        let expected = Guard { owner_key: "a:b".into(), fencing_token: 12 };
        assert_eq!(guard(&"12:a:b".into()), Some(expected));
        assert_eq!(parse(&[]), Ok(CallMetadata::default()));
    }

    #[test]
    fn malformed_metadata_is_refused() {
        for value in ["fast", "bounded", "bounded; max-age=soon", "eventual; max-age=1s", "log; route=0"] {
            assert!(parse(&[(CONSISTENCY, value)]).is_err(), "{value}");
        }
        assert!(parse(&[(CONSISTENCY, "bounded; max-age=5M")]).is_err());
        assert!(parse(&[(CONSISTENCY, "bounded; max-age=5m")]).is_ok());
        assert!(parse(&[(SESSION, "x")]).is_err() && parse(&[(SESSION, "7; sequence=1")]).is_err());
        assert!(
            parse(&[(SESSION, "open"), (SESSION, "7; seq=1")]).is_err(),
            "a repeated session header is ambiguous"
        );
        assert_eq!((guard(&"a".into()), guard(&"a:b".into())), (None, None));
    }
}
