//! Opens a connection, and finds out who responds on it before a call may use it.

use std::sync::Arc;

use futures::FutureExt;
use quorate_common::{env::connect_within, pb::convert::answer};
use quorate_types::Error;
use tokio::time::{Instant, timeout};

use super::{failure::AttemptError, login::Tokens, pace::Work, retry::Kind, routing::Observation};
use crate::{
    Client,
    connection::{
        Connection,
        dial::{Dial, OnOpen, Outcome},
        not_connected, services,
        token::Token,
    },
    pb::v1,
};

impl Client {
    /// Starts to connect to `address`, unless there is a connection or an attempt already.
    pub(crate) fn dial(&self, address: &str, token: Option<&Token>) -> Dial {
        let mut view = self.view();
        let newest = &mut view.endpoint(address).dial;
        newest.take_if(|dial| matches!(dial.finished(), Some(Err(_))));

        let connect = |on_open| self.clone().connect_to(address.to_owned(), token.cloned(), on_open).boxed();
        newest.get_or_insert_with(|| Dial::spawn(address, connect)).clone()
    }

    async fn connect_to(self, address: String, token: Option<Token>, on_open: OnOpen) -> Outcome {
        self.open(&address, token.as_ref(), on_open).await.inspect_err(|error| {
            let is_advertised = self.view().endpoint(&address).is_advertised();
            self.record(&address, Observation::DialFailed { error: error.clone(), is_advertised });
        })
    }

    async fn open(&self, address: &str, token: Option<&Token>, on_open: OnOpen) -> Outcome {
        let began = Instant::now();
        let (net, limit) = (&*self.inner.net, self.inner.settings.connect_timeout);
        let mut addresses = self.resolve(address).await?;
        let known = self.view().endpoint(address).state.resolved().to_vec();
        addresses.sort_by_key(|resolved| known.iter().position(|known| known == resolved));
        let accepted = connect_within(limit, net.dial_any(&addresses)).await;
        let (index, io) = accepted.map_err(|why| not_connected(address, why))?;
        // The identity check gets twice the connect timeout, because unlike a handshake it queues behind the member's
        // other work. It gets no extra time if the host name has another address to try.
        let limit = if addresses.len() > 1 { limit } else { limit.saturating_mul(2) };
        self.record(address, Observation::Accepted { addresses, index });
        let connection = Arc::new(Connection::new(net, address, io).await?);
        let _ = on_open.send(connection.clone());
        let silent = |_| {
            Err(not_connected(address, format!("connected, but no answer within {} ms", limit.as_millis())))
        };
        timeout(limit, self.identify(&connection, token)).await.unwrap_or_else(silent)?;

        let mut view = self.view();
        view.learn_answer(address, Work::Dial, began, Instant::now());
        if view.endpoint(address).state.pace(Work::Local).usual_max().is_none() {
            // The check is skipped before a login, and the whole dial then has to stand for a round trip.
            let is_checked = view.endpoint(address).state.is_proven();
            view.learn_answer(
                address,
                Work::Local,
                if is_checked { connection.opened } else { began },
                Instant::now(),
            );
        }
        Ok(connection)
    }

    async fn resolve(&self, address: &str) -> Result<Vec<String>, Error> {
        let name = self.view().endpoint(address).name().to_owned();

        self.view().endpoint(address).is_resolving = true;
        let resolved = self.inner.net.resolve(name).await;
        self.view().endpoint(address).is_resolving = false;

        resolved.map_err(|why| not_connected(address, why))
    }

    /// Checks that a member of this client's cluster responds. An advertised address must prove that. A configured
    /// endpoint may refuse the request, for example for lack of credentials. The call then gets that error itself.
    pub(crate) async fn identify(&self, connection: &Connection, token: Option<&Token>) -> Result<(), Error> {
        let address = &connection.address;
        let needs_proof = !self.view().endpoint(address).is_configured();
        let is_advertised = self.view().endpoint(address).is_advertised();
        if is_advertised && self.view().cluster().is_none() {
            return Err(not_connected(address, "no configured endpoint has named its cluster yet"));
        }
        if !needs_proof && token.is_none() && matches!(self.inner.tokens, Tokens::Renewed(_)) {
            // The member would refuse any call but the login that follows.
            return Ok(());
        }
        let error_of = |status| AttemptError::from_status(&status, address, Kind::Read).error().clone();
        match connection.probe(token).await.map_err(error_of) {
            Ok(list) => {
                self.learn_members(address, &list)?;
                // A member without a leader is avoided only if there is another one to turn to.
                let has_choice = list.members.len() > 1
                    && self.view().listed().any(|other| other.is_configured() && other.address != *address);
                let has_leader = list.members.iter().any(|member| member.is_leader);
                self.record(address, Observation::HasLeader(has_leader || !has_choice));
            }
            Err(error @ Error::Connection { .. }) => return Err(error),
            // The member is new, or stands aside. Calls prefer the others, but `status` needs the connection.
            Err(error @ Error::NotReady(_)) if !is_advertised => {
                self.record(address, Observation::Failed(error));
            }
            Err(_) if !needs_proof => {}
            Err(error) if error.refusal().is_none() => return Err(not_connected(address, error)),
            Err(_) => {
                // The member has refused the list. `Auth.Status` also names the cluster and needs no token, but it
                // is the second choice because it needs a quorum.
                let status =
                    services::auth(connection.channel.clone()).status(v1::AuthStatusRequest {}).await;
                let status = status.map_err(|status| not_connected(address, error_of(status)))?;
                self.learn_from_read(address, &answer::header(status.into_inner().header)?, None)?;
            }
        }
        self.record(address, Observation::Responded);
        Ok(())
    }
}
