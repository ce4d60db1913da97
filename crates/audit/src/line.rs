//! The lines of the audit log. docs/security.md describes their fields.

use std::{
    net::IpAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::SystemTime,
};

use quorate_store::state::{Applied, Command, EtcdTxn, Operation, Outcome};
use quorate_types::{Error, MemberChange, NewMember, NodeId, Refusal, TxnResult};
use serde::Serialize;
use serde_json::{Map, Value};

use super::{
    AuditLog,
    flood::Sender,
    subject,
    writes::{self, LISTED_BYTES_MAX, Writes},
};

/// Names, methods and keys are cut to this many bytes, because clients choose them.
pub(super) const TEXT_BYTES_MAX: usize = 256;

const OK: &str = "ok";
const UNKNOWN: &str = "unknown";
/// The outcome of a request that got the stored answer to an earlier one. It may differ from that request.
const REPLAYED: &str = "replayed";

/// The kind of a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Event {
    Login,
    Refused,
    Admin,
    Write,
    Suppressed,
    Lost,
}

/// What the audit log knows about a client's call.
#[derive(Debug)]
pub struct AuditedCall {
    log: Arc<AuditLog>,
    method: String,
    address: Option<IpAddr>,
    has_line: AtomicBool,
}

/// A line that is written when it is dropped. If the client leaves before the call ends, its outcome is `unknown`:
/// nobody escapes the log by hanging up.
#[derive(Debug)]
pub struct Line {
    call: Arc<AuditedCall>,
    event: Event,
    user: Option<String>,
    request_id: String,
    outcome: &'static str,
    details: Map<String, Value>,
    /// The operations of a write, until its keys are listed in `details`.
    writes: Option<EtcdTxn>,
    /// Whether the command imports pairs. Unlike that of other writes, its outcome does not show that keys have changed.
    imports_pairs: bool,
    /// False if the call has changed nothing, or is going to be refused.
    may_have_changed: bool,
    /// Whether the line is left out if the call has another.
    is_fallback: bool,
    /// Whether the call was refused, which gets a line of its own.
    is_superseded: bool,
}

#[derive(Serialize)]
struct Fields<'a> {
    time: String,
    member: NodeId,
    event: Event,
    user: Option<&'a str>,
    address: Option<IpAddr>,
    #[serde(flatten)]
    call: Option<CallFields<'a>>,
    #[serde(flatten)]
    details: &'a Map<String, Value>,
}

#[derive(Serialize)]
struct CallFields<'a> {
    method: &'a str,
    request_id: &'a str,
    outcome: &'a str,
}

impl AuditedCall {
    pub fn new(log: &Arc<AuditLog>, path: &str, address: Option<IpAddr>) -> Arc<AuditedCall> {
        let (method, address) = (cut(path.trim_start_matches('/')), address.map(|ip| ip.to_canonical()));
        Arc::new(AuditedCall { log: log.clone(), method, address, has_line: AtomicBool::new(false) })
    }

    /// Returns the record for a call of `path` that has arrived on this stream.
    pub fn part(&self, path: &str) -> Arc<AuditedCall> {
        AuditedCall::new(&self.log, path, self.address)
    }

    /// Begins a line about this call.
    pub fn line(self: &Arc<Self>, event: Event, user: Option<&str>, request_id: &str) -> Box<Line> {
        Box::new(Line {
            call: self.clone(),
            event,
            user: user.map(cut),
            request_id: request_id.to_owned(),
            outcome: UNKNOWN,
            details: Map::new(),
            writes: None,
            imports_pairs: false,
            may_have_changed: true,
            is_fallback: false,
            is_superseded: false,
        })
    }

    /// Begins the line about a command, if it gets one.
    pub fn command(self: &Arc<Self>, command: &Command) -> Option<Box<Line>> {
        let (event, details, writes) = match (subject::administration(&command.op), &command.op) {
            (Some(details), _) => (Event::Admin, details, None),
            _ if !self.log.logs_writes => return None,
            (None, Operation::Revoke(lease)) => {
                (Event::Write, Map::from_iter([("revokes".to_owned(), lease.to_string().into())]), None)
            }
            (None, op) => (Event::Write, Map::new(), Some(writes::of(op)?)),
        };
        let mut line = self.line(event, command.caller.name(), &command.request_id);
        (line.details, line.writes) = (details, writes);
        line.imports_pairs = matches!(&command.op, Operation::Import(import) if !import.pairs.is_empty());
        Some(line)
    }

    /// Begins the line about a change of the members.
    pub fn member_change(self: &Arc<Self>, change: &MemberChange, user: Option<&str>, id: &str) -> Box<Line> {
        let mut line = self.line(Event::Admin, user, id);
        let (name, member) = match change {
            MemberChange::Add(_) => ("add_member", None),
            MemberChange::Promote(id) => ("promote_member", Some(id)),
            MemberChange::Demote(id) => ("demote_member", Some(id)),
            MemberChange::Remove(id) => ("remove_member", Some(id)),
            MemberChange::Update { id, .. } => ("update_member", Some(id)),
            MemberChange::Lead(id) => ("transfer_leader", Some(id)),
            MemberChange::Upgrade => ("upgrade", None),
        };
        line.add("change", name);
        line.details.extend(member.map(|id| ("of_member".to_owned(), (*id).into())));
        if let MemberChange::Add(NewMember { peer_addr, .. }) | MemberChange::Update { peer_addr, .. } =
            change
        {
            line.add("peer_addr", cut(peer_addr));
        }
        line
    }

    /// Begins the line about a member that joins through the peer port, or announces new addresses there.
    pub fn join(
        log: &Arc<AuditLog>,
        id: NodeId,
        member: &NewMember,
        is_new: bool,
        request_id: &str,
    ) -> Box<Line> {
        let mut line = AuditedCall::new(log, "join", None).line(Event::Admin, None, request_id);
        line.add("change", if is_new { "add_member" } else { "update_member" });
        line.add("of_member", id);
        line.add("peer_addr", cut(&member.peer_addr));
        line
    }

    /// Logs an error of this call if it is for lack of an identity or a permission.
    pub fn failed(self: &Arc<Self>, error: &Error, user: Option<&str>, request_id: &str) {
        if is_denial(error) {
            let mut line = self.line(Event::Refused, user, request_id);
            line.outcome = error.reason();
            line.add("error", error.to_string());
        }
    }
}

impl Line {
    /// Makes this line count only if the call gets no other, which would say more.
    pub fn unless_described(mut self: Box<Line>) -> Box<Line> {
        self.is_fallback = true;
        self
    }

    pub fn add(&mut self, field: &str, value: impl Into<Value>) {
        self.details.insert(field.to_owned(), value.into());
    }

    /// Sets the outcome from the result of the call.
    pub fn ended<T>(&mut self, result: &Result<T, Error>) {
        self.is_superseded = result.as_ref().is_err_and(is_denial);
        self.outcome = match result {
            Ok(_) => OK,
            Err(error) if error.maybe_committed() => UNKNOWN,
            Err(error) => error.reason(),
        };
    }

    /// Says whether the command can change anything. If it cannot, hanging up does not exempt its line from the limit.
    pub fn set_may_change(&mut self, may_change: bool) {
        self.may_have_changed = may_change;
    }

    /// Sets the outcome of a command.
    pub fn applied(&mut self, proposed: &Result<Applied, Error>) {
        let Ok(Applied { outcome, revision, deduplicated, .. }) = proposed else {
            return self.ended(proposed);
        };
        if let Outcome::Refused(refusal) = outcome {
            return self.ended::<()>(&Err(refusal.clone().into()));
        }

        // A command that changes no key is answered with the store's revision, which another request has created.
        let has_changed_keys = writes::has_changed_keys(outcome);
        if *deduplicated {
            self.outcome = REPLAYED;
            self.may_have_changed = false;

            // The line of the first attempt lacks the revision if its outcome was unknown.
            if has_changed_keys {
                self.add("replays", revision.to_string());
            }
            return;
        }

        self.outcome = OK;
        self.may_have_changed = has_changed_keys || self.event == Event::Admin;
        if has_changed_keys || self.imports_pairs {
            self.add("revision", revision.to_string());
        }
        if let Outcome::Txn(result) | Outcome::Deferred(result) = outcome {
            self.list_writes(Some(result));
        }
    }

    /// Adds the keys of a write to the details. While the buffer is filling up, only the first key is listed, so that
    /// long lines cannot crowd out others.
    fn list_writes(&mut self, result: Option<&TxnResult>) {
        let Some(txn) = self.writes.take() else { return };
        let bytes_max = if self.call.log.saturation() < 0.25 { LISTED_BYTES_MAX } else { 1 };
        Writes::list(&txn, result, bytes_max).add_to(&mut self.details);
    }

    /// Cuts the names of a failed call at their colon. Users of etcdctl write `name:password`, which a client may send
    /// as the name.
    fn hide_passwords(&mut self) {
        let name = match self.details.get_mut("of_user") {
            Some(Value::String(name)) if self.outcome != UNKNOWN => Some(name),
            _ => self.user.as_mut().filter(|_| self.event == Event::Login),
        };
        if self.outcome != OK
            && let Some(name) = name
            && let Some(colon) = name.find(':')
        {
            name.replace_range(colon + 1.., "…");
        }
    }

    /// Sets the outcome of a call whose error is not known.
    pub fn answered(&mut self, is_ok: bool) {
        self.outcome = if is_ok { OK } else { "failed" };
    }

    /// Returns whom the line counts against, or `None` if it must be written because something may have changed.
    fn sender(&self) -> Option<Sender> {
        let user = match (self.event, self.outcome) {
            (Event::Admin | Event::Write, OK | UNKNOWN) if self.may_have_changed => return None,
            (Event::Login, outcome) if outcome != OK => None,
            _ => self.user.clone(),
        };
        Some(Sender { address: self.call.address, user, concerns_users: self.call.method.contains(".Auth") })
    }
}

impl Drop for Line {
    fn drop(&mut self) {
        self.hide_passwords();
        self.list_writes(None);
        let AuditedCall { log, method, address, has_line } = &*self.call;
        let is_redundant = self.is_superseded || (has_line.swap(true, Relaxed) && self.is_fallback);
        if is_redundant || self.sender().is_some_and(|sender| !log.allows(sender)) {
            return;
        }
        let call = Some(CallFields { method, request_id: &self.request_id, outcome: self.outcome });
        let (user, address) = (self.user.as_deref(), *address);
        let fields = Fields::now(log.shared.member, self.event, &self.details);
        log.append(&Fields { user, address, call, ..fields }.encode());
    }
}

impl Fields<'_> {
    fn now(member: NodeId, event: Event, details: &Map<String, Value>) -> Fields<'_> {
        let time =
            humantime::format_rfc3339_millis(SystemTime::now().max(SystemTime::UNIX_EPOCH)).to_string();
        Fields { time, member, event, user: None, address: None, call: None, details }
    }

    fn encode(&self) -> Vec<u8> {
        let mut line = serde_json::to_vec(self).expect("all keys are strings");
        line.push(b'\n');
        line
    }
}

/// Returns the line that stands for the suppressed lines of a sender.
pub(super) fn suppressed(member: NodeId, sender: &Sender, lines: u64) -> Vec<u8> {
    let details = Map::from_iter([("lines".to_owned(), lines.into())]);
    let (user, address) = (sender.user.as_deref(), sender.address);
    Fields { user, address, ..Fields::now(member, Event::Suppressed, &details) }.encode()
}

/// Returns the line that stands for lost lines.
pub(super) fn lost(member: NodeId, lines: u64) -> Vec<u8> {
    Fields::now(member, Event::Lost, &Map::from_iter([("lines".to_owned(), lines.into())])).encode()
}

fn is_denial(error: &Error) -> bool {
    error.refusal().is_some_and(|refusal| refusal.needs_login() || refusal == Refusal::PermissionDenied)
}

pub(super) fn cut(text: &str) -> String {
    match text.len() {
        ..=TEXT_BYTES_MAX => text.to_owned(),
        _ => format!("{}…", &text[..text.floor_char_boundary(TEXT_BYTES_MAX)]),
    }
}
