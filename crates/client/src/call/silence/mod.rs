//! The client's one judgement of whether a member is silent (docs/adr/0039-hedging.md).
//!
//! `call::pace` has what is known, `decision` judges it, and `call::hedge_budget` limits false alarms. This file carries
//! the verdicts out. It runs only while an answer is outstanding, so an idle client pays nothing.

mod decision;

use std::{sync::Arc, time::Duration};

use futures::{FutureExt, future::BoxFuture};
use quorate_types::Error;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use self::decision::{Facts, Verdict, judge};
use super::{
    failure::AttemptError,
    pace::{PATIENCE_MIN, Sign, Work},
    retry::{Kind, Retry},
    routing::{EndpointState, Observation},
};
use crate::{
    Client,
    connection::{
        Connection, not_connected, services,
        token::{Token, request_with},
    },
    pb::v1,
};

/// A timer that fires this late shows that the client itself did not run.
const OWN_STALL_MIN: Duration = Duration::from_millis(10);

/// An answer that the client waits for.
#[derive(Clone)]
pub(crate) struct PendingAnswer {
    pub connection: Arc<Connection>,
    pub token: Option<Token>,
    pub work: Work,
    /// The time from which the answer can be expected.
    pub since: Instant,
}

/// The claim of one wait to find out whether a member is silent. While it exists, other waits for the same work at that
/// member neither probe nor hedge.
pub(crate) struct Suspicion {
    pending_answer: PendingAnswer,
    _claim: Arc<()>,
}

impl Client {
    /// Resolves when it is time to turn to another member. Returns `None` if another wait has found the member silent.
    pub(crate) fn until_silent(&self, mut pending_answer: PendingAnswer) -> BoxFuture<'_, Option<Suspicion>> {
        Box::pin(async move {
            let began = pending_answer.since;
            loop {
                let suspicion = self.until_late(&pending_answer).await?;
                if !self.is_only_slow(&pending_answer).await {
                    return Some(suspicion);
                }

                self.record(
                    &pending_answer.connection.address,
                    Observation::Paced(pending_answer.work, Sign::Alive),
                );
                // Long work is probed at growing intervals.
                pending_answer.since = Instant::now() + began.elapsed() * 3;
            }
        })
    }

    async fn until_late(&self, pending_answer: &PendingAnswer) -> Option<Suspicion> {
        loop {
            let news = self.inner.found_silent.notified();
            let claim = Arc::new(());
            match self.verdict(pending_answer, &claim) {
                Verdict::Silent => return None,
                Verdict::Suspect => {
                    return Some(Suspicion { pending_answer: pending_answer.clone(), _claim: claim });
                }
                Verdict::Wait(until) => {
                    let _ = timeout_at(until, news).await;
                    catch_up_after(until).await;
                }
            }
        }
    }

    /// Judges a wait. A suspicion is paid for and given to `claim` under the same lock, so only one wait gets it.
    fn verdict(&self, pending_answer: &PendingAnswer, claim: &Arc<()>) -> Verdict {
        let PendingAnswer { connection, work, since, .. } = pending_answer;
        let now = Instant::now();
        let mut view = self.view();

        let patience = view.patience(&connection.address, *work);
        let delay_factor = view.hedge_budget(*work).delay_factor(now);
        let endpoint = view.endpoint(&connection.address);
        let facts = Facts {
            since: *since,
            pace: *endpoint.state.pace(*work),
            patience,
            receiving: blocked_at(connection, &endpoint.state, *since),
            missing: endpoint.state.missing_since(),
            delay_factor,
            is_suspected: endpoint.suspected[*work as usize].strong_count() > 0,
        };

        let verdict = judge(&facts, now);
        if verdict == Verdict::Suspect {
            endpoint.suspected[*work as usize] = Arc::downgrade(claim);
            view.hedge_budget(*work).spend(now);
        }
        verdict
    }

    /// Whether the work may take long, and the member answers a small read meanwhile.
    async fn is_only_slow(&self, pending_answer: &PendingAnswer) -> bool {
        let PendingAnswer { connection, token, work, .. } = pending_answer;
        let Some(probe) = work.probe() else { return false };

        let answer = if probe == Work::Quorum {
            // Unlike the member list, this read fails on a member that is cut off. It needs no permission.
            let request = request_with(token.as_ref(), None, v1::AuthStatusRequest {});
            async { services::auth(connection.channel.clone()).status(request).await.err() }.boxed()
        } else {
            connection.probe(token.as_ref()).map(Result::err).boxed()
        };

        let sent = Instant::now();
        let patience = self.view().patience(&connection.address, *work);
        let status = tokio::select! {
            biased;
            status = answer => status,
            () = wait_awake(patience) => {
                return blocked_at(connection, &self.view().endpoint(&connection.address).state, sent) > Some(sent);
            }
        };

        let failure =
            status.map(|status| AttemptError::from_status(&status, &connection.address, Kind::Read));
        failure.is_none_or(|it| {
            it.retry(Kind::Read) == Retry::Never || matches!(it.error(), Error::Overloaded { .. })
        })
    }

    /// Records that a suspected member was silent, and wakes the calls and watches that wait for it.
    pub(crate) fn confirm_silence(&self, suspicion: Suspicion) {
        let PendingAnswer { connection, token, work, .. } = suspicion.pending_answer;
        tracing::debug!(endpoint = connection.address, ?work, "a member is silent");

        let is_news = self.view().learn_silence(&connection.address, work, Instant::now());
        self.inner.found_silent.notify_waiters();
        if is_news {
            tokio::spawn(self.clone().check_connection(connection, token));
        }
    }

    /// Gives up a connection that stays silent. No call waits on it any longer, so none would notice that it is dead.
    async fn check_connection(self, connection: Arc<Connection>, token: Option<Token>) {
        let address = &connection.address;
        let limit = self.inner.settings.connect_timeout.saturating_mul(2);
        let checked = timeout(limit, self.identify(&connection, token.as_ref())).await;
        let Err(error) = checked.unwrap_or_else(|_| Err(not_responding(address))) else { return };

        let mut view = self.view();
        let endpoint = view.endpoint(address);
        if endpoint.state.missing_since().is_some() {
            endpoint.disconnect(&connection);
            endpoint.record(Observation::Failed(error), Instant::now());
        }
    }
}

/// Returns when a large response last held up the answers that are due since `since`. It holds up none if a later call has
/// been answered.
fn blocked_at(connection: &Connection, state: &EndpointState, since: Instant) -> Option<Instant> {
    connection.receiving().filter(|_| !state.has_answered_after(since))
}

pub(crate) fn not_responding(address: &str) -> Error {
    not_connected(address, "the member is not responding")
}

/// Sleeps, and then [catches up](catch_up_after).
pub(super) async fn wait_awake(time: Duration) {
    let until = Instant::now() + time;
    sleep(time).await;
    catch_up_after(until).await;
}

/// If this process has overslept `due`, lets it read the answers that have arrived meanwhile.
async fn catch_up_after(due: Instant) {
    if due.elapsed() >= OWN_STALL_MIN {
        sleep(due.elapsed().min(PATIENCE_MIN)).await;
    }
}

#[cfg(test)]
mod tests;
