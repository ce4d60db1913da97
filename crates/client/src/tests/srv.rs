//! Tests endpoints of the form `srv:NAME`, and lookups that do not end, in an injected network.

use std::future::pending;

use quorate_common::env::LOOKUP_UNFINISHED;

use super::*;

/// A network in which `srv:members` has the `targets`, and any name that contains `silent` gets no answer.
#[derive(Default)]
struct Names {
    targets: Mutex<Vec<String>>,
    /// The names that were looked up.
    asked: Mutex<Vec<String>>,
}

impl Net for Names {
    fn resolve(&self, name: String) -> BoxFuture<'static, io::Result<Vec<String>>> {
        self.asked.lock().push(name.clone());
        match name.as_str() {
            silent if silent.contains("silent") => Box::pin(pending()),
            "srv:members" => Box::pin(ready(Ok(self.targets.lock().clone()))),
            host => Box::pin(ready(Ok(vec![host.replace("db.", "127.0.0.1")]))),
        }
    }

    fn dial(&self, addr: String) -> BoxFuture<'static, io::Result<BoxIo>> {
        Tcp.dial(addr)
    }

    fn listen(&self, addr: String) -> BoxFuture<'static, io::Result<Listener>> {
        Tcp.listen(addr)
    }
}

impl Names {
    fn client(self: &Arc<Self>, endpoints: &[&str]) -> ClientBuilder {
        let env = Env::new(Arc::new(SystemClock), self.clone(), Arc::new(|| 0));
        ClientBuilder::new(endpoints.to_vec()).sessions(false).env(env)
    }

    fn lookups_of(&self, name: &str) -> usize {
        self.asked.lock().iter().filter(|asked| *asked == name).count()
    }
}

#[tokio::test]
async fn a_waiting_call_finds_new_records_and_a_working_client_looks_nothing_up() {
    use_idle_time();
    let target = Member::start(1, []).await.1.replace("127.0.0.1", "db.");
    let names = Arc::new(Names::default());
    let client = names.client(&["srv:members", "srv:silent"]).build().expect("a client");

    let publish = async {
        sleep(Duration::from_secs(10)).await;
        names.targets.lock().push(target.clone());
    };
    let (written, ()) = tokio::join!(client.put_with(put(), within(60_000)), publish);
    written.expect("written");
    assert_eq!(client.endpoints(), [&target, "srv:silent"]);
    assert_eq!((names.lookups_of(&target), names.lookups_of("srv:silent")), (1, 1));

    let lookups = names.lookups_of("srv:members");
    sleep(Duration::from_secs(1)).await;
    client.put_with(put(), within(60_000)).await.expect("written");
    assert_eq!(names.lookups_of("srv:members"), lookups);
}

#[tokio::test(start_paused = true)]
async fn many_failing_calls_share_two_lookups_a_second() {
    let names = Arc::new(Names::default());
    let client = names.client(&["srv:members"]).build().expect("a client");

    let errors = futures::future::join_all((0..50).map(|_| client.put_with(put(), within(10_000)))).await;
    assert!(errors.into_iter().all(|error| error.is_err_and(|error| error.retryable())));
    assert!((10..=21).contains(&names.lookups_of("srv:members")), "{:?}", names.asked);
}

#[tokio::test(start_paused = true)]
async fn an_error_names_the_lookup_that_is_still_running() {
    for endpoint in ["silent:7401", "srv:silent"] {
        let builder = Arc::new(Names::default()).client(&[endpoint]);
        let running = Err(connection::not_connected(endpoint, LOOKUP_UNFINISHED));

        let client = builder.clone().build().expect("a client");
        assert_eq!(client.put_with(put(), within(1000)).await.map(drop), running);
        assert_eq!(client.status(endpoint, within(1000)).await.map(drop), running);

        let client = builder.credentials(Credentials::password("ann", "sesame")).build().expect("a client");
        let error = client.put_with(put(), within(1000)).await.expect_err("no login").to_string();
        assert!(error.ends_with(&format!("the name servers to look up {endpoint}")), "{error}");
    }
}
