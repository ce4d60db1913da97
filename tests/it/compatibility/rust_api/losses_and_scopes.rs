//! The items that 2d6edac8 added: the causes of losses, registrations, work with its own state and error, scoped
//! members, borrowed keys, text, and certificates in memory.
#![allow(dead_code, reason = "these functions only need to compile")]

use std::{
    fmt::{Debug, Display},
    future::pending,
    time::Duration,
};

use quorate::{
    recipes::{KeptLease, once},
    requests::*,
    *,
};

use super::signatures::{Answer, any, yields};

type AnyError = Box<dyn std::error::Error + Send + Sync>;

fn values(borrowed: &str, pair: KeyValue, answer: GetAnswer) {
    let _: [Bytes; 3] = [bytes(borrowed), bytes(borrowed.as_bytes()), bytes(b"k")];
    let _: [Answer<&str>; 2] = [pair.key_text(), pair.text()];
    let _: Answer<Option<&str>> = answer.text();
    let _: [Duration; 2] = [once::MONTH, once::YEAR];
}

fn settings(config: Config, builder: ClientBuilder, pem: &str) {
    let _: (Option<Duration>, usize) = (config.history_kept_min, config.value_cache_bytes);
    let _: Option<usize> = config.limits.connections_max;
    let pem: TlsPem = TlsPem::new(pem).identity(pem.as_bytes(), String::new());
    let _: ClientBuilder = builder.tls_pem(pem);
}

fn members(node: Node, status: Status, advice: TimeoutAdvice) {
    let _: bool = node.is_leader();
    let scoped: ScopedNode = node.scoped();
    let _: &Node = &scoped;
    yields::<Answer<()>>(scoped.shutdown());
    let _: Option<TimeoutAdvice> = status.timeout_advice;
    let _: [Duration; 4] =
        [advice.round_trip, advice.heartbeat, advice.election_timeout_min, advice.election_timeout_max];
}

fn losses(error: Error, boxed: AnyError) {
    let _ = [Loss::NotRenewed(None::<Error>), Loss::LeaseEnded, Loss::KeyDeleted];
    let _: [Option<&Error>; 2] = [error.store_error(), boxed.store_error()];
}

fn traits() {
    fn data<T: Clone + Debug + Display + Eq + Send + Sync>() {}
    fn copy<T: Copy>() {}
    fn setting<T: Clone + Debug + Send + Sync>() {}
    fn handle<T: Debug + Send + Sync>() {}
    fn work_error<T: WorkError>() {}
    let _ = [data::<Loss>, data::<TimeoutAdvice>, copy::<TimeoutAdvice>, setting::<TlsPem>];
    let _ = [handle::<Node>, handle::<ScopedNode>, handle::<Metrics>];
    let _ = [work_error::<Error>, work_error::<AnyError>, work_error::<Box<dyn std::error::Error>>];
}

/// A program's own error. A new method of the trait would need a default.
struct OwnError(Error);

impl From<Error> for OwnError {
    fn from(error: Error) -> OwnError {
        OwnError(error)
    }
}

impl WorkError for OwnError {
    fn store_error(&self) -> Option<&Error> {
        Some(&self.0)
    }
}

/// The functions that take a `Node` or a `Client`.
macro_rules! with_api {
    ($module:ident: $api:ty) => {
        mod $module {
            use super::*;

            fn registrations(api: &$api, ttl: Duration, registration: Registration<$api>) {
                let request: RegisterRequest<'_, $api> = api.register("k", "v").ttl(ttl);
                let _: &dyn Debug = &request;
                yields::<Answer<Registration<$api>>>(request.clone());
                let _: (bool, &dyn Debug) = (registration.is_registered(), &registration);
                yields::<()>(registration.end());
            }

            fn holders(lock: LockGuard<$api>, leadership: Leadership<$api>, tenure: Tenure<$api>) {
                let lease: KeptLease<$api> = any();
                let _: [Option<Loss>; 4] = [lock.loss(), leadership.loss(), tenure.loss(), lease.loss()];
                let _: [&dyn Debug; 4] = [&lock, &leadership, &tenure, &lease];
                let _: &$api = tenure.store();
            }

            fn elections(api: &$api, mut terms: u8) {
                yields::<Result<u8, OwnError>>(api.elect("k").run(async move |_: Tenure<$api>| {
                    terms += 1;
                    Ok(terms)
                }));
                let work = async |_: Tenure<$api>| Ok(1);
                yields::<Result<Option<u8>, AnyError>>(api.elect("k").run_until(pending(), work));
            }
        }
    };
}

with_api!(node: Node);
with_api!(client: Client);
