//! Real clients that each make one kind of call at a light load, and record their work.

use std::{
    cell::{Cell, RefCell},
    ops::Range,
    time::Duration,
};

use futures::TryStreamExt;
use quorate_client::{Client, api::LeaseApi};
use quorate_types::{CallOptions, Error, Grant, Header, Level, NodeId, Revision, Route, WatchUpdate};
use tokio::time::sleep;

use crate::world::now;

/// The time between two calls of a client.
const PAUSE: Duration = Duration::from_millis(150);

/// The key that is written, read and watched.
const KEY: &str = "k";

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Work {
    Put,
    Read(Level),
    /// A `session` read of the newest put.
    SessionRead,
    FollowerRead,
    NearestRead,
    LockAndRelease,
    /// A renewal of one lease, which must survive every outage.
    Renewal,
    /// Receiving the event of a put.
    Watch,
}

impl Work {
    pub const ALL: [Work; 14] = [
        Work::Put,
        Work::Read(Level::Linearizable),
        Work::Read(Level::Log),
        Work::Read(Level::Lease),
        Work::Read(Level::LeaseOrIndex),
        Work::Read(Level::LeaderLocal),
        Work::Read(Level::Bounded { max_age: Duration::from_secs(1) }),
        Work::Read(Level::Eventual),
        Work::SessionRead,
        Work::FollowerRead,
        Work::NearestRead,
        Work::LockAndRelease,
        Work::Renewal,
        Work::Watch,
    ];

    /// Whether all healthy members take turns at this work.
    pub fn is_spread(self) -> bool {
        matches!(
            self,
            Work::Read(Level::Linearizable | Level::Bounded { .. } | Level::Eventual) | Work::SessionRead
        )
    }
}

pub struct Caller {
    pub work: Work,
    /// The member that has answered each call, or the error.
    outcomes: RefCell<Vec<(Duration, Result<NodeId, Error>)>>,
}

impl Caller {
    pub fn new(work: Work) -> Caller {
        Caller { work, outcomes: RefCell::default() }
    }

    /// Works until it is dropped. `newest` is the revision of the last put by any caller.
    pub async fn run(&self, client: Client, name: String, newest: &Cell<Revision>) -> Result<!, Error> {
        let get = || client.get(KEY);
        let mut lease = 0;
        if self.work == Work::Renewal {
            let grant = Grant { id: 0, ttl: Duration::from_secs(10), session: false };
            lease = client.grant(grant, CallOptions::default()).await?.result.id;
        }

        loop {
            let header = match self.work {
                Work::Put => {
                    let written = client.put(KEY, "v").await.map(|it| it.header);
                    written.inspect(|header| newest.set(header.revision))
                }
                Work::Read(level) => get().at(level).await.map(|it| it.header),
                Work::SessionRead => {
                    get().at(Level::Session { min_revision: newest.get() }).await.map(|it| it.header)
                }
                Work::FollowerRead => get().route(Route::Follower).await.map(|it| it.header),
                Work::NearestRead => get().route(Route::Nearest).await.map(|it| it.header),
                Work::LockAndRelease => lock_and_release(&client, &name).await.map(|()| Header::default()),
                Work::Renewal => {
                    client.keep_alive(lease, CallOptions::default()).await.map(|_| Header::default())
                }
                Work::Watch => return self.watch(&client).await,
            };

            self.record(header);
            sleep(PAUSE).await;
        }
    }

    async fn watch(&self, client: &Client) -> Result<!, Error> {
        let mut updates = client.watch(KEY).await?;
        loop {
            if let WatchUpdate::Events { header, .. } = updates.try_next().await?.expect("the watch goes on")
            {
                self.record(Ok(header));
            }
        }
    }

    fn record(&self, outcome: Result<Header, Error>) {
        self.outcomes.borrow_mut().push((now(), outcome.map(|header| header.member_id)));
    }

    /// Returns the member that has answered each call in a period, or the first error.
    pub fn answers(&self, period: &Range<Duration>) -> Result<Vec<NodeId>, Error> {
        let outcomes = self.outcomes.borrow();
        outcomes.iter().filter(|(at, _)| period.contains(at)).map(|(_, outcome)| outcome.clone()).collect()
    }

    /// Returns the calls per second in a period, or the first error.
    pub fn rate(&self, period: &Range<Duration>) -> Result<f64, Error> {
        Ok(self.answers(period)?.len() as f64 / (period.end - period.start).as_secs_f64())
    }
}

async fn lock_and_release(client: &Client, name: &str) -> Result<(), Error> {
    client.lock(name.to_owned()).await?.release().await
}
