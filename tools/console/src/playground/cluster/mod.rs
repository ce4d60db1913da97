//! The playground's cluster: the lab's processes and proxies, the faults in force, and each member's status.

mod fault;
mod scratch;
mod status;

use std::{
    collections::BTreeMap,
    env,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use futures::future::join_all;
use parking_lot::Mutex;
use quorate_client::{Client, ClientBuilder};
use quorate_commands::{Failure, launcher::MemberDir, note};
use quorate_lab::torture::{
    TortureError,
    cluster::{self as lab, Spec, proxy::LinkFaultId},
};
use quorate_types::NodeId;
use tokio::{
    sync::{Mutex as AsyncMutex, watch},
    time::sleep,
};

pub use self::{
    fault::{Fault, region},
    scratch::Scratch,
    status::{Role, Status},
};
use super::journal::{FaultId, SharedJournal};

/// The members' settings. The timeouts are about three times the defaults, so that heartbeats outlast the round
/// trips of [`Fault::Regions`], and a person can follow an election. A short history keeps the members small.
const SETTINGS: [(&str, &str); 8] = [
    ("--heartbeat", "150ms"),
    ("--election-timeout-min", "450ms"),
    ("--election-timeout-max", "900ms"),
    ("--clock-drift-max", "0.05"),
    ("--lease-margin", "55ms"),
    ("--history-kept", "10m"),
    ("--snapshot-log-bytes", "1MiB"),
    ("--threads", "1"),
];

const LOCAL_READS: &str = "--local-reads";

/// The leader's lease under [`SETTINGS`]: the promise of 900 ms, less drift and margin.
pub const LEASE: Duration = Duration::from_millis(800);

/// The difference in clock rates that [`SETTINGS`] tolerate.
pub const CLOCK_BOUND: f64 = 0.05;

/// The pause between two requests for a member's status.
const STATUS_INTERVAL: Duration = Duration::from_millis(150);

/// The running members.
pub struct Cluster {
    /// Locked for the whole of a change, so that changes take turns.
    lab: AsyncMutex<lab::Cluster>,
    members: BTreeMap<NodeId, Member>,
    endpoints: Vec<String>,
    faults: watch::Sender<BTreeMap<Fault, Injected>>,
    has_local_reads: AtomicBool,
    journal: SharedJournal,
}

struct Member {
    addr: String,
    /// Stands for a program next to the member. It makes one attempt per call, so that every refusal is seen.
    client: Client,
    status: Mutex<Status>,
}

/// What it takes to end a fault.
pub struct Injected {
    on_links: Vec<LinkFaultId>,
    entry: FaultId,
}

impl Cluster {
    /// Starts the members, and waits until they are ready.
    pub async fn start(nodes: u64, scratch: &Scratch, journal: SharedJournal) -> Result<Cluster, Failure> {
        let program = env::current_exe().map_err(Failure::other)?;
        let flags = SETTINGS.iter().map(|(flag, value)| format!("{flag}={value}")).collect();
        let dir = scratch.dir().to_owned();
        let spec = Spec { program, nodes, replicas: 0, dir, flags, certificates: None, small_disks: false };
        let started = lab::Cluster::start(spec, scratch.group()).await;
        let lab = started.map_err(|error| explain(&error, scratch))?;
        let mut members = BTreeMap::new();
        for id in lab.ids() {
            let (addr, _) = lab.addrs(id).map_err(Failure::other)?;
            let client = ClientBuilder::new([&addr]).retry_budget(0).sessions(false).build()?;
            members.insert(id, Member { addr, client, status: Mutex::default() });
        }
        let endpoints = lab.endpoints();
        Ok(Cluster {
            lab: AsyncMutex::new(lab),
            members,
            endpoints,
            faults: watch::Sender::default(),
            has_local_reads: AtomicBool::new(false),
            journal,
        })
    }

    pub fn ids(&self) -> Vec<NodeId> {
        self.members.keys().copied().collect()
    }

    /// The addresses that the members advertise to clients.
    pub fn endpoints(&self) -> &[String] {
        &self.endpoints
    }

    /// The client next to a member.
    pub fn client(&self, member: NodeId) -> &Client {
        &self.members[&member].client
    }

    /// What a member last said about itself.
    pub fn status(&self, member: NodeId) -> Status {
        *self.members[&member].status.lock()
    }

    /// Returns the leader and its term. If several members claim to lead, the highest term wins.
    pub fn leader(&self) -> Option<(NodeId, u64)> {
        let statuses = self.members.keys().map(|id| (*id, self.status(*id)));
        let claims = statuses.filter(|(_, status)| status.role == Role::Leader);
        claims.map(|(id, status)| (id, status.term)).max_by_key(|(_, term)| *term)
    }

    /// The faults in force.
    pub fn faults(&self) -> Vec<Fault> {
        self.faults.borrow().keys().copied().collect()
    }

    /// Returns a receiver that wakes when a fault begins or ends.
    pub fn fault_changes(&self) -> watch::Receiver<BTreeMap<Fault, Injected>> {
        self.faults.subscribe()
    }

    /// Injects a fault, unless it is in force already.
    pub async fn inject(&self, fault: Fault) -> Result<(), TortureError> {
        let mut lab = self.lab.lock().await;
        self.check(fault)?;
        if self.has(fault) {
            return Ok(());
        }
        match fault {
            Fault::Kill { member } => {
                lab.kill(member)?;
                self.lift(&mut lab, Fault::Pause { member })?;
            }
            Fault::SlowClock { member } => lab.set_clock(member, fault::SLOW_CLOCK_RATE, Duration::ZERO)?,
            Fault::DiskHang { member } => lab.delay_syncs(member, fault::HANG)?,
            _ => {}
        }
        let on_links = fault.on_links(&self.ids()).into_iter();
        let on_links =
            on_links.map(|(direction, effect)| lab.network().inject([direction], effect)).collect();
        self.record(fault, on_links, fault.describe());
        // This comes last, because a caller that is cancelled during the wait must not leave the pause unrecorded.
        if let Fault::Pause { member } = fault {
            lab.pause(member).await;
        }
        Ok(())
    }

    /// Ends a fault, if it is in force.
    pub async fn end(&self, fault: Fault) -> Result<(), TortureError> {
        self.lift(&mut *self.lab.lock().await, fault)
    }

    /// Ends all faults.
    pub async fn heal(&self) -> Result<(), TortureError> {
        let mut lab = self.lab.lock().await;
        self.faults().into_iter().try_for_each(|fault| self.lift(&mut lab, fault))
    }

    pub fn has_local_reads(&self) -> bool {
        self.has_local_reads.load(Ordering::Relaxed)
    }

    /// Restarts the running members with or without local reads.
    pub async fn set_local_reads(&self, is_on: bool) -> Result<(), TortureError> {
        let mut lab = self.lab.lock().await;
        self.has_local_reads.store(is_on, Ordering::Relaxed);
        let flags = lab.flags_mut();
        flags.retain(|flag| flag != LOCAL_READS);
        flags.extend(is_on.then(|| LOCAL_READS.to_owned()));
        for member in self.ids() {
            self.lift(&mut lab, Fault::Pause { member })?;
            if lab.kill(member)? {
                lab.launch(member)?;
            }
        }
        Ok(())
    }

    /// Keeps the members' statuses current, forever.
    pub async fn watch(&self) {
        let watch = async |member: &Member| loop {
            let answer = status::ask(&member.client, &member.addr).await;
            member.status.lock().update(answer);
            self.journal.lock().note_leader(self.leader());
            self.note_exits().await;
            sleep(STATUS_INTERVAL).await;
        };
        join_all(self.members.values().map(watch)).await;
    }

    fn has(&self, fault: Fault) -> bool {
        self.faults.borrow().contains_key(&fault)
    }

    fn check(&self, fault: Fault) -> Result<(), TortureError> {
        let named = fault.members();
        let why = match (named.iter().find(|id| !self.members.contains_key(id)), fault) {
            (Some(id), _) => format!("there is no member {id}; the members are 1 to {}", self.members.len()),
            _ if matches!(named[..], [a, b] if a == b) => "a link needs two different members".to_owned(),
            (_, Fault::Pause { member }) if self.has(Fault::Kill { member }) => {
                format!("member {member} is not running; start it first")
            }
            _ => return Ok(()),
        };
        Err(TortureError::Invalid(why))
    }

    fn record(&self, fault: Fault, on_links: Vec<LinkFaultId>, description: quorate_check::history::Fault) {
        let entry = self.journal.lock().begin_fault(description);
        self.faults.send_modify(|faults| drop(faults.insert(fault, Injected { on_links, entry })));
    }

    fn lift(&self, lab: &mut lab::Cluster, fault: Fault) -> Result<(), TortureError> {
        match fault {
            _ if !self.has(fault) => return Ok(()),
            Fault::Kill { member } => lab.launch(member)?,
            Fault::Pause { member } => lab.resume(member),
            Fault::DiskHang { member } => lab.delay_syncs(member, Duration::ZERO)?,
            Fault::SlowClock { member } => lab.set_clock(member, 1.0, Duration::ZERO)?,
            _ => {}
        }
        let mut ended = None;
        self.faults.send_modify(|faults| ended = faults.remove(&fault));
        if let Some(Injected { on_links, entry }) = ended {
            on_links.into_iter().for_each(|id| lab.network().end(id));
            self.journal.lock().end_fault(entry);
        }
        Ok(())
    }

    /// Shows members that have exited without a click as killed, so that the page can start them again.
    async fn note_exits(&self) {
        let mut lab = self.lab.lock().await;
        for (member, how) in lab.take_crashed() {
            let (fault, what) = (Fault::Kill { member }, format!("member {member} exited ({how})"));
            note(&what);
            let _ = self.lift(&mut lab, Fault::Pause { member });
            self.record(fault, Vec::new(), quorate_check::history::Fault { what, ..fault.describe() });
        }
    }
}

/// Quotes the member's log, which is deleted before the user could read it.
fn explain(error: &TortureError, scratch: &Scratch) -> Failure {
    let (TortureError::Exited { id } | TortureError::NotReady { id, .. }) = error else {
        return Failure::other(error);
    };
    let log = MemberDir::new(scratch.dir(), *id).log_tail(1, 0);
    Failure::other(format!("member {id} did not start; its log ends with: {log}"))
}
