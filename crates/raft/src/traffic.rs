//! Measures the traffic with each other member: bytes, failed calls and round trips.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    task::{Context, Poll},
};

use futures::future::BoxFuture;
use http::{HeaderValue, Request, Response};
use http_body_util::BodyExt;
use parking_lot::Mutex;
use quorate_telemetry::stages::Histogram;
use quorate_types::NodeId;
use tonic::{
    body::Body,
    transport::{Channel, Error},
};
use tower::Service;

use super::members::{MemberStatus, Members};

/// The maximum number of ids that callers can add. The traffic of further ones is not counted.
const CALLERS_MAX: usize = 256;

/// The traffic with all other members.
#[derive(Default)]
pub struct Traffic(Mutex<BTreeMap<NodeId, Arc<PeerTraffic>>>);

/// The traffic with one member, on the connections in both directions.
#[derive(Debug, Default)]
pub struct PeerTraffic {
    pub sent_bytes: AtomicU64,
    pub received_bytes: AtomicU64,
    /// Calls that failed in the network, and appends that got no answer in time.
    pub failures: AtomicU64,
    pub round_trips: Histogram,
}

impl Traffic {
    /// Returns the traffic with a member that this one calls.
    pub fn with(&self, member: NodeId) -> Arc<PeerTraffic> {
        self.0.lock().entry(member).or_default().clone()
    }

    /// Returns the traffic with the sender of a call. A sender that this member does not know yet is counted
    /// too, because a leader opens its stream of appends before it sends the membership.
    pub fn with_caller(&self, sender: NodeId) -> Option<Arc<PeerTraffic>> {
        let mut all = self.0.lock();
        (all.len() < CALLERS_MAX || all.contains_key(&sender)).then(|| all.entry(sender).or_default().clone())
    }

    /// Returns the traffic with each current member but `me`, even if there has been none.
    pub fn all(&self, members: &Members, me: NodeId) -> Vec<(NodeId, Arc<PeerTraffic>)> {
        let mut all = self.0.lock();
        all.retain(|id, _| members.status(*id) != MemberStatus::Removed);
        let others = members.ids().into_iter().filter(|id| *id != me);
        others.map(|id| (id, all.entry(id).or_default().clone())).collect()
    }
}

impl PeerTraffic {
    /// Counts the bytes of a body that goes to the member.
    pub fn sending(self: Arc<Self>, body: Body) -> Body {
        counted(body, move |bytes| self.sent_bytes.fetch_add(bytes, Relaxed))
    }

    /// Counts the bytes of a body that comes from the member.
    pub fn receiving(self: Arc<Self>, body: Body) -> Body {
        counted(body, move |bytes| self.received_bytes.fetch_add(bytes, Relaxed))
    }
}

fn counted(body: Body, add: impl Fn(u64) -> u64 + Send + 'static) -> Body {
    Body::new(body.map_frame(move |frame| {
        add(frame.data_ref().map_or(0, |data| data.len() as u64));
        frame
    }))
}

/// A channel to a member, whose traffic is counted.
#[derive(Clone)]
pub struct PeerChannel {
    channel: Channel,
    pub traffic: Arc<PeerTraffic>,
    /// The member's address, which every call names.
    meant_for: Option<HeaderValue>,
}

impl PeerChannel {
    pub fn new(channel: Channel, traffic: Arc<PeerTraffic>, meant_for: Option<HeaderValue>) -> PeerChannel {
        PeerChannel { channel, traffic, meant_for }
    }
}

impl Service<Request<Body>> for PeerChannel {
    type Response = Response<Body>;
    type Error = Error;
    type Future = BoxFuture<'static, Result<Response<Body>, Error>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Error>> {
        self.channel.poll_ready(cx)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        if let Some(address) = &self.meant_for {
            request.headers_mut().insert(crate::envelope::DIALLED, address.clone());
        }
        let traffic = self.traffic.clone();
        let response = self.channel.call(request.map(|body| traffic.clone().sending(body)));
        Box::pin(async move {
            let response = response.await.inspect_err(|_| {
                traffic.failures.fetch_add(1, Relaxed);
            });
            Ok(response?.map(|body| traffic.receiving(body)))
        })
    }
}
