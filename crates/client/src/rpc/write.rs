//! Sends a write exactly once.

use prost::Message;
use quorate_common::pb::convert;
use quorate_types::{CallOptions, Error, ErrorClass, LimitKind, Route, WriteAnswer};
use tokio::time::sleep;
use tonic::{Request, Response, Status};

use crate::{
    Client,
    call::{
        Plan,
        retry::{self, Kind},
        session::{self, SequenceNumber},
    },
    connection::pipeline::Transport,
    pb::v1,
};

/// A request that carries guards and a sequence number.
pub(super) trait WriteMessage: Message + Clone {
    /// The number of writes in the request. Each needs its own sequence number.
    const WRITES: u64 = 1;

    /// Whether the request ends a lease, which must be possible even if the cluster has no room for a session.
    const IS_REVOKE: bool = false;

    /// Sets the options of an attempt, which contain the first of the sequence numbers.
    fn set_options(&mut self, options: Option<v1::WriteOptions>);
}

macro_rules! single_writes {
    ($($request:ident),*) => {$(
        impl WriteMessage for v1::$request {
            fn set_options(&mut self, options: Option<v1::WriteOptions>) {
                self.write_options = options;
            }
        }
    )*};
}

single_writes!(PutRequest, DeleteRequest, TxnRequest, CompactRequest, ImportRequest);
single_writes!(LeaseGrantRequest, AuthChangeRequest, DeclareUserRequest, RotateSigningKeyRequest);

impl WriteMessage for v1::LeaseRevokeRequest {
    const IS_REVOKE: bool = true;

    fn set_options(&mut self, options: Option<v1::WriteOptions>) {
        self.write_options = options;
    }
}

impl WriteMessage for v1::LeasedTxnRequest {
    const WRITES: u64 = 2;

    fn set_options(&mut self, mut options: Option<v1::WriteOptions>) {
        self.txn.get_or_insert_default().set_options(options.clone());

        // The grant gets its own sequence number, so that the session recognizes a delayed duplicate of it.
        // Otherwise the duplicate could revive a lease that has ended.
        if let Some(session) = options.as_mut().and_then(|options| options.session.as_mut()) {
            session.seq += 1;
        }
        self.grant.get_or_insert_default().set_options(options);
    }
}

impl Client {
    /// Sends a write. The write takes a sequence number from the client's session, unless the caller provides
    /// one or sessions are disabled.
    pub(super) async fn write<M: WriteMessage, A: Message + 'static, S, F, T>(
        &self,
        options: CallOptions,
        message: &M,
        send: S,
        convert: impl Fn(A) -> Result<WriteAnswer<T>, Error>,
    ) -> Result<WriteAnswer<T>, Error>
    where
        S: Fn(Transport, Request<M>) -> F + Sync,
        F: Future<Output = Result<Response<A>, Status>> + Send,
    {
        let uses_own_session = self.inner.settings.sessions && options.session.is_none();
        let has_session = uses_own_session || options.session.is_some();
        let kind = if has_session { Kind::IdempotentWrite } else { Kind::Write };
        let mut plan = self.plan(kind, Route::Leader, options.clone())?;
        plan.can_renumber = uses_own_session;

        // Wait before taking a sequence number, so that a burst leaves the session's window to small writes.
        let upload = self.inner.uploads.admit(message.encoded_len(), plan.deadline).await?;

        let mut refusals = 0;
        let answered = loop {
            let number = if !uses_own_session {
                None
            } else if M::IS_REVOKE {
                self.number_for_revoke(&mut plan).await?
            } else {
                Some(self.inner.sessions.sequence_number(self, M::WRITES, plan.deadline).await?)
            };
            let numbered = || {
                let session = number.as_ref().map(SequenceNumber::for_attempt).or(options.session);
                let mut message = message.clone();
                message.set_options(convert::write_options(&CallOptions { session, ..options.clone() }));
                message
            };
            match (self.call(&plan, numbered, &send).await, number) {
                // Retrying in a new session is safe: if any attempt might have been applied, `call` would
                // have returned that attempt's error instead of `SessionExpired`.
                (Err(Error::SessionExpired(_)), Some(number)) => number.mark_session_expired(),
                // For the same reason, so is a retry with a new number. Finishing the old one makes room.
                (Err(error), Some(number)) if session::is_full(&error) => {
                    drop(number);
                    let pause = retry::pause(refusals, self.jitter());
                    if !retry::has_time_for_another(kind, pause, plan.remaining()) {
                        return Err(error);
                    }

                    refusals += 1;
                    sleep(pause).await;
                }
                (Ok(answered), Some(number)) => {
                    number.record_response(answered.message.encoded_len());
                    break answered;
                }
                (answered, _) => break answered?,
            }
        };
        if let Some(upload) = upload {
            upload.acknowledge();
        }

        let answer = convert(answered.message)?;
        self.learn_term(&answered.endpoint, &answer.header)?;
        Ok(answer)
    }

    /// Returns a sequence number for a revoke. If the cluster has no room for a session during the first half of the time,
    /// it returns none, and changes `plan` so that the revoke is not repeated after an unknown outcome.
    async fn number_for_revoke(&self, plan: &mut Plan) -> Result<Option<SequenceNumber>, Error> {
        let sessions = &self.inner.sessions;
        let halfway = plan.deadline - plan.remaining() / 2;

        match sessions.sequence_number(self, 1, halfway).await {
            Err(error) if error.limit_kind() == Some(LimitKind::Cluster) => {
                plan.kind = Kind::Write;
                plan.can_renumber = false;
                Ok(None)
            }
            Err(error) if error.can_heal(true) => {
                sessions.sequence_number(self, 1, plan.deadline).await.map(Some)
            }
            number => number.map(Some),
        }
    }
}
