//! Hides the types of an RPC from the retry loop, which would otherwise be compiled once for each RPC.

use std::any::Any;

use futures::future::BoxFuture;
use prost::Message;
use quorate_common::task::in_task;
use quorate_types::Error;
use tonic::{Request, Response, Status};

use super::plan::Plan;
use crate::{Client, connection::pipeline::Transport};

pub(super) type AnyAnswer = Box<dyn Any + Send>;

/// A response and the endpoint that gave it.
pub(crate) struct Answered<T> {
    pub endpoint: String,
    pub message: T,
}

/// One call of any RPC.
pub(super) trait Rpc: Sync {
    /// Makes an attempt with the metadata of `envelope`.
    fn send(&self, to: Transport, envelope: Request<()>) -> BoxFuture<'_, Result<AnyAnswer, Status>>;

    fn request_bytes(&self) -> usize;
}

struct Typed<B, S> {
    message: B,
    send: S,
}

impl<B, S, M, A, F> Rpc for Typed<B, S>
where
    B: Fn() -> M + Sync,
    S: Fn(Transport, Request<M>) -> F + Sync,
    M: Message,
    A: Send + 'static,
    F: Future<Output = Result<Response<A>, Status>> + Send,
{
    fn send(&self, to: Transport, envelope: Request<()>) -> BoxFuture<'_, Result<AnyAnswer, Status>> {
        Box::pin(async move {
            let response = (self.send)(to, envelope.map(|()| (self.message)())).await?;
            Ok(Box::new(response.into_inner()) as AnyAnswer)
        })
    }

    fn request_bytes(&self) -> usize {
        (self.message)().encoded_len()
    }
}

impl Client {
    /// Retries a call until it has a definite response. For each attempt, `message` builds the message and `send` sends
    /// it.
    pub(crate) async fn call<M: Message, A: Send + 'static, S, F>(
        &self,
        plan: &Plan,
        message: impl Fn() -> M + Sync,
        send: S,
    ) -> Result<Answered<A>, Error>
    where
        S: Fn(Transport, Request<M>) -> F + Sync,
        F: Future<Output = Result<Response<A>, Status>> + Send,
    {
        let Answered { endpoint, message } = self.run(plan, &Typed { message, send }).await?;
        Ok(Answered { endpoint, message: typed(message) })
    }

    /// Reads from the member at `endpoint` and no other. Retries only with a new token, or after a closed connection.
    pub(crate) async fn call_member<M: Message + Clone, A: Send + 'static, S, F>(
        &self,
        plan: &Plan,
        endpoint: &str,
        message: M,
        send: &S,
    ) -> Result<A, Error>
    where
        S: Fn(Transport, Request<M>) -> F + Sync,
        F: Future<Output = Result<Response<A>, Status>> + Send,
    {
        self.run_at(plan, endpoint, &Typed { message: || message.clone(), send }).await.map(typed)
    }

    /// Makes a public call, which goes on while its caller does not poll it.
    ///
    /// The future is boxed, so that the call is compiled only in this crate. An `async fn` is compiled again in every crate
    /// that awaits it, along with tonic's request path. So the calling function must be neither `async` nor generic.
    pub(crate) fn in_task<T: Send + 'static, F>(
        &self,
        call: impl FnOnce(Client) -> F,
    ) -> BoxFuture<'static, Result<T, Error>>
    where
        F: Future<Output = Result<T, Error>> + Send + 'static,
    {
        in_task(Box::pin(call(self.clone())))
    }
}

fn typed<A: 'static>(answer: AnyAnswer) -> A {
    *answer.downcast().expect("the answer comes from the same call")
}
