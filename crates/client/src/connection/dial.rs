//! Opens a connection, and finds out who answers on it before a call may use it.

use std::sync::Arc;

use futures::FutureExt;
use quorate_types::Error;
use tokio::time::{Instant, timeout};

use super::{Connection, not_connected, pool::Dial, services};
use crate::{
    Client,
    call::{
        failure::AttemptError,
        login::{Token, Tokens},
        retry::Kind,
    },
    pb::{convert::answer, v1},
};

impl Client {
    /// Starts to connect to `address`, unless there is a connection or an attempt already.
    pub(crate) fn dial(&self, address: &str, token: Option<&Token>) -> Dial {
        self.inner.pool.dial(address, || {
            let (client, address, token) = (self.clone(), address.to_owned(), token.cloned());
            let connecting = async move {
                let opened = client.open(&address, token.as_ref()).await;
                opened.inspect_err(|error| client.view().learn_unreachable(&address, error, Instant::now()))
            };
            connecting.boxed()
        })
    }

    async fn open(&self, address: &str, token: Option<&Token>) -> Result<Arc<Connection>, Error> {
        let (net, addresses) = (&*self.inner.net, &self.inner.pool.addresses);
        let limit = self.inner.settings.connect_timeout;
        let io = addresses.dial(net, address, limit).await.map_err(|why| not_connected(address, why))?;
        let connection = Connection::new(net, address, io).await?;
        // Unlike the handshakes, an answer waits behind the member's other work.
        let limit = if addresses.has_several(address) { limit } else { limit.saturating_mul(2) };
        let silent = |_| {
            Err(not_connected(address, format!("connected, but no answer within {} ms", limit.as_millis())))
        };
        let identified = timeout(limit, self.identify(&connection, token)).await.unwrap_or_else(silent);
        identified.inspect_err(|_| addresses.record_failure(address))?;
        Ok(Arc::new(connection))
    }

    /// Checks that a member of this client's cluster answers. An advertised address must prove that. The user's own
    /// endpoint may refuse to say, for example without credentials, and the call then reports its own error.
    async fn identify(&self, connection: &Connection, token: Option<&Token>) -> Result<(), Error> {
        let address = &connection.address;
        let needs_proof = !self.view().is_configured(address);
        if self.view().is_advertised(address) && self.view().cluster().is_none() {
            return Err(not_connected(address, "no configured endpoint has named its cluster yet"));
        }
        if !needs_proof && token.is_none() && matches!(self.inner.tokens, Tokens::Renewed(_)) {
            // The member would refuse any call but the login that follows.
            return Ok(());
        }
        let error_of = |status| Error::from(AttemptError::from_status(&status, address, Kind::Read));
        match connection.probe(token).await.map_err(error_of) {
            Ok(answer) => {
                self.learn_members(address, &answer)?;
                if answer.members.len() > 1 && !answer.members.iter().any(|member| member.is_leader) {
                    self.view().learn_leaderless(address, Instant::now());
                }
            }
            Err(error @ Error::Connection { .. }) => return Err(error),
            Err(_) if !needs_proof => {}
            Err(error) if error.refusal().is_none() => return Err(not_connected(address, error)),
            Err(_) => {
                // This call needs no token, but it needs a quorum.
                let status =
                    services::auth(connection.channel.clone()).status(v1::AuthStatusRequest {}).await;
                let status = status.map_err(|status| not_connected(address, error_of(status)))?;
                self.learn_from_read(address, &answer::header(status.into_inner().header)?, None)?;
            }
        }
        connection.record_answer();
        Ok(())
    }
}
