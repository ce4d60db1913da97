//! Tries every public call of a `Node` and a `Client` in every state of its member.
//!
//! `rows` has the calls, and `coverage` checks that none is missing. [`State`] has the columns, and [`judge`] says what
//! belongs in each cell. A column gets a cluster of its own, in which all rows run at once.

mod cluster;
mod coverage;
mod rows;

use std::time::Duration;

use futures::future::{join, join_all};
use quorate::{AuthApi, AuthChange, Client, Error, Limits, LogStoreKind, Node};
use quorate_common::env::Env;
use quorate_types::ErrorClass;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use self::{
    cluster::{Cluster, TIMEOUT},
    rows::{Caller, DONE, Handle, KNOWN, Needs, TAKEN},
};
use crate::{
    node_and_client::member::{LONG, options},
    support::{SOON, idle_time, repository::report},
};

/// After this long, a member has noticed that it is cut off, and its read lease has ended.
const NOTICED: Duration = Duration::from_secs(2);

/// An outage that ends in time. It is longer than one search for a leader.
const SHORT_OUTAGE: Duration = Duration::from_secs(4);

/// Enough write permits for all rows, but so few that a crowd costs little CPU time.
const FEW_PERMITS: usize = 100;

/// The longest delay that counts as "at once".
const AT_ONCE: Duration = Duration::from_millis(200);

#[derive(Clone, Copy, Debug, PartialEq)]
enum State {
    New,
    Restarted,
    ShortOutage,
    /// The member under test leads when the outage begins.
    ShortOutageOfLeader,
    LastingOutage,
    /// A lasting outage with more calls than permits. Earlier writes hold them for most of the timeout.
    CrowdedOutage,
    FullDisk,
    FullIndex,
    Failed,
    Removed,
    ShutDown,
}

/// When the calls begin.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Timing {
    First,
    /// They are under way when they meet the state. Unless that is an outage itself, an outage holds them up until then.
    Waiting,
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn calls_wait_for_a_state_that_passes() {
    use {State::*, Timing::*};
    check(&[
        (New, First),
        (Restarted, First),
        (ShortOutage, First),
        (ShortOutage, Waiting),
        (ShortOutageOfLeader, First),
    ])
    .await;
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn calls_fail_at_their_deadline_in_a_lasting_outage_and_loops_go_on() {
    check(&both_timings(&[State::LastingOutage])).await;
}

#[test_tag::tag(long)]
#[tokio::test]
async fn time_in_the_queue_for_a_permit_counts_towards_the_deadline() {
    check(&[(State::CrowdedOutage, Timing::First)]).await;
}

#[test_tag::tag(long)]
#[tokio::test]
async fn writes_name_the_cure_for_a_full_member_and_loops_work_after_it() {
    check(&both_timings(&[State::FullDisk, State::FullIndex])).await;
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_node_names_the_end_of_its_member_at_once_and_a_client_moves_on() {
    check(&both_timings(&[State::Failed, State::Removed, State::ShutDown])).await;
}

fn both_timings(states: &[State]) -> Vec<(State, Timing)> {
    states.iter().flat_map(|&state| [(state, Timing::First), (state, Timing::Waiting)]).collect()
}

async fn check(columns: &[(State, Timing)]) {
    let env = idle_time::start();
    let of_node = join_all(columns.iter().map(|&(state, timing)| column::<Node>(&env, state, timing)));
    let of_client = join_all(columns.iter().map(|&(state, timing)| column::<Client>(&env, state, timing)));

    let (of_node, of_client) = join(of_node, of_client).await;
    report([of_node.concat(), of_client.concat()].concat());
}

/// When things happened in a column.
struct Timeline {
    calls_began: Instant,
    state_began: Instant,
}

/// Runs all rows in one state, and returns the cells that are wrong.
async fn column<S: Handle>(env: &Env, state: State, timing: Timing) -> Vec<String> {
    // A real disk takes time on the test's clock, so only a restart has its logs there.
    let log_store = if state == State::Restarted { LogStoreKind::Wal } else { LogStoreKind::Memory };
    let mut limits = Limits::default();
    if state == State::CrowdedOutage {
        limits.inflight_writes_max = FEW_PERMITS;
    }
    let mut cluster = Cluster::start(env, log_store, limits).await;
    let other = cluster.other().clone();
    let taken = other.lock(TAKEN).ttl(LONG).await.unwrap();
    other.change_auth(AuthChange::AddRole { role: KNOWN.into() }, options()).await.unwrap();
    other.change_auth(AuthChange::AddUser { user: KNOWN.into(), password: None }, options()).await.unwrap();

    // A handle of a starting member has done nothing before, and a client knows no other member.
    let state_begins = CancellationToken::new();
    let mut listed = vec![2, 1, 3];
    match state {
        State::New => cluster.join().await,
        State::Restarted => cluster.restart_under_writes().await,
        State::ShortOutageOfLeader => cluster.lead(cluster.subject).await,
        _ => {}
    }
    if matches!(state, State::New | State::Restarted) {
        cluster.cut(cluster.subject);
        listed = vec![cluster.subject];
        state_begins.cancel();
    }
    let store = S::of(cluster.node(cluster.subject), cluster.client(&listed));

    let rows = S::rows();
    let prepared = Vec::from_iter(rows.iter().map(|_| CancellationToken::new()));
    let ended = Vec::from_iter(rows.iter().map(|_| CancellationToken::new()));
    let calls = rows.iter().enumerate().map(|(number, row)| {
        let (is_prepared, has_ended) = (&prepared[number], &ended[number]);
        let call = (row.call)(Caller {
            store: store.clone(),
            key: format!("row-{number}-"),
            is_prepared: is_prepared.clone(),
            state_begins: state_begins.clone(),
        });
        async move {
            let result =
                timeout(SOON * 3 / 2, call).await.unwrap_or(Err(Error::Protocol("it never ends".into())));
            is_prepared.cancel();
            has_ended.cancel();
            (result, Instant::now())
        }
    });

    let operator = async {
        let all_prepared = join_all(prepared.iter().map(CancellationToken::cancelled));
        let timeline = if state_begins.is_cancelled() {
            sleep(NOTICED).await;
            cluster.heal();
            all_prepared.await;
            Timeline { calls_began: Instant::now(), state_began: Instant::now() }
        } else {
            all_prepared.await;
            pass_through(&cluster, state, timing, &state_begins).await
        };

        // The cure comes only once all calls with a deadline have met the state.
        let with_deadline = rows.iter().zip(&ended).filter(|(row, _)| row.needs != Needs::Patience);
        join_all(with_deadline.map(|(_, has_ended)| has_ended.cancelled())).await;
        if matches!(state, State::FullDisk | State::FullIndex) {
            sleep(NOTICED).await;
            cluster.make_room().await;
        }

        other.put(DONE, "").timeout(SOON).await.unwrap();
        taken.release().await.unwrap();
        timeline
    };
    let (ends, timeline) = join(join_all(calls), operator).await;

    let wrong_cells = rows.iter().zip(ends).filter_map(|(row, (result, ended))| {
        let expected = judge(row.needs, state, S::MOVES_ON, &result, ended, &timeline).err()?;
        let took = ended.saturating_duration_since(timeline.calls_began);
        Some(format!(
            "{}, {state:?}, {timing:?}, {}: {expected}, but {result:?} after {took:?}",
            S::NAME,
            row.name
        ))
    });
    wrong_cells.collect()
}

/// Brings a state about, and lets the calls begin. An outage is over when this returns.
async fn pass_through(
    cluster: &Cluster,
    state: State,
    timing: Timing,
    calls: &CancellationToken,
) -> Timeline {
    let is_lasting = matches!(state, State::LastingOutage | State::CrowdedOutage);
    let is_outage = is_lasting || matches!(state, State::ShortOutage | State::ShortOutageOfLeader);
    let subject = cluster.node(cluster.subject);
    let begin_calls = || {
        calls.cancel();
        Instant::now()
    };

    // These take a quorum, so they come before the outage.
    match state {
        State::FullDisk => cluster.fill_disks().await,
        State::FullIndex => cluster.fill_index().await,
        State::Removed => cluster.remove().await,
        _ => {}
    }

    let mut calls_began = None;
    if is_outage || timing == Timing::Waiting {
        cluster.cut_all();
        if is_outage && timing == Timing::Waiting {
            calls_began = Some(begin_calls());
        }
        sleep(NOTICED).await;
    }
    if !is_outage && timing == Timing::Waiting {
        calls_began = Some(begin_calls());
        sleep(NOTICED / 2).await;
    }

    match state {
        State::CrowdedOutage => cluster.use_up_write_permits(TIMEOUT * 3 / 4).await,
        State::Failed => cluster.move_directory(),
        State::Removed => cluster.heal(),
        State::ShutDown => subject.shutdown().await.unwrap(),
        _ => {}
    }
    if matches!(state, State::Failed | State::Removed) {
        subject.failed().await;
    }
    let state_began = Instant::now();
    let calls_began = calls_began.unwrap_or_else(begin_calls);

    if is_outage {
        let lasts = if is_lasting { TIMEOUT + NOTICED / 2 } else { SHORT_OUTAGE };
        sleep_until(calls_began + lasts).await;
    }
    cluster.heal();
    Timeline { calls_began, state_began }
}

/// Checks one cell, and says what was expected if it is wrong.
fn judge(
    needs: Needs,
    state: State,
    moves_on: bool,
    result: &Result<(), Error>,
    ended: Instant,
    timeline: &Timeline,
) -> Result<(), String> {
    let expect = |holds: bool, what: &str| if holds { Ok(()) } else { Err(format!("expected {what}")) };
    let says = |phrase: &str| result.as_ref().is_err_and(|error| error.to_string().contains(phrase));
    let is_unknown = result.as_ref().is_err_and(Error::maybe_committed);
    let took = ended.saturating_duration_since(timeline.calls_began);

    let cause = match state {
        State::Failed => Some("was deleted, moved or replaced"),
        State::Removed => Some("was removed from its cluster"),
        State::ShutDown => Some("is shutting down"),
        _ => None,
    };
    if let Some(cause) = cause.filter(|_| !moves_on) {
        let ended_before = needs == Needs::OwnCopy && result.is_ok() && ended < timeline.state_began;
        let is_at_once = ended <= timeline.state_began + AT_ONCE;
        let is_final = result.as_ref().is_err_and(|error| !error.retryable());
        return expect(
            ended_before || (says(cause) && is_at_once && is_final),
            &format!("\"{cause}\" at once, and not retryable"),
        );
    }

    // A queue changes nothing about how a call ends.
    let state = if state == State::CrowdedOutage { State::LastingOutage } else { state };
    match (state, needs) {
        (State::ShortOutage | State::LastingOutage, Needs::OneAttempt) if is_unknown => expect(
            timeline.calls_began < timeline.state_began,
            "an unknown outcome only for a write under way",
        ),
        (State::LastingOutage, Needs::Leader) if result.is_ok() => expect(took < AT_ONCE, "no late success"),
        (
            State::LastingOutage,
            Needs::Leader | Needs::Quorum | Needs::OneAttempt | Needs::Disk | Needs::Room,
        ) => {
            let is_outage = result.as_ref().is_err_and(|error| error.is_outage(moves_on));
            expect(is_outage && took.abs_diff(TIMEOUT) < TIMEOUT / 8, "an outage at the deadline")
        }
        (State::FullDisk, Needs::Disk | Needs::Room) => expect(says("free space"), "the cure"),
        (State::FullIndex, Needs::Room) => expect(says("delete keys and compact"), "the cure"),
        _ => expect(result.is_ok(), "success"),
    }
}
