//! A periodic job's wait for a cluster that is down.

use std::{io::ErrorKind::ConnectionRefused, time::Duration};

use quorate_common::env::{Clock, Moment};

use super::*;
use crate::recipes::once::YEAR;

/// A network in which nothing listens.
struct Deserted;

impl Net for Deserted {
    fn dial(&self, _: String) -> BoxFuture<'static, io::Result<BoxIo>> {
        Box::pin(ready(Err(ConnectionRefused.into())))
    }

    fn listen(&self, addr: String) -> BoxFuture<'static, io::Result<Listener>> {
        Tcp.listen(addr)
    }
}

struct PausedClock(Instant);

impl Clock for PausedClock {
    fn now(&self) -> Moment {
        Moment::from_origin(self.0.elapsed())
    }

    fn suspended(&self) -> Duration {
        Duration::ZERO
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_gives_up_on_a_wrong_address_after_an_hour() {
    let began = Instant::now();
    let env = Env::new(Arc::new(PausedClock(began)), Arc::new(Deserted), Arc::new(|| 0));
    let client = ClientBuilder::new(["wrong:1"]).env(env).build().expect("a client");

    let job = client.lock("nightly").once_per(YEAR * 100, async |_| Ok::<_, Error>(()));
    let error = timeout(Duration::from_hours(2), job).await.expect("a limit").expect_err("no cluster");

    assert!(error.to_string().contains("wrong:1"), "{error}");
    assert!((60..62).contains(&(began.elapsed().as_secs() / 60)), "{:?}", began.elapsed());
}
