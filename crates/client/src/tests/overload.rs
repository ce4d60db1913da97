//! Tests that the client does not add to the load of a member that is slow to answer.

use futures::future::join_all;
use tokio::{io::copy, sync::watch};

use super::*;
use crate::{api::LeaseApi, connection::services};

#[tokio::test]
async fn concurrent_writes_share_one_probe() {
    use_idle_time();
    let (member, address) = Member::start(1, []).await;
    let client = client(&[&address]);
    let written = join_all((0..50).map(|_| client.put_with(put(), within(10_000)))).await;
    assert!(written.iter().all(Result::is_ok), "{written:?}");
    assert_eq!(*member.probes.lock(), 1);
}

#[tokio::test]
async fn a_write_keeps_waiting_for_a_probe_that_another_write_gave_up_on() {
    use_idle_time();
    let (member, address) = Member::start(1, []).await;
    let (proxy, is_open) = holding_proxy(address).await;
    is_open.send_replace(false);
    let client = ClientBuilder::new([proxy]).sessions(false).retry_budget(0);
    let client = client.connect_timeout(Duration::from_secs(10)).build().expect("a client");
    let short_calls = async {
        client.put_with(put(), within(200)).await.expect_err("the probe is not answered in time");
        is_open.send_replace(true);
    };
    let ((), long_call) = tokio::join!(short_calls, client.put_with(put(), within(20_000)));
    long_call.expect("written");
    assert_eq!(member.received().len(), 1);
}

#[tokio::test]
async fn a_late_failure_does_not_drop_the_next_connection() {
    use_idle_time();
    let (_, address) = Member::start(1, []).await;
    let client = client(&[&address]);
    let connect = async || client.dial(&address, None).outcome.await.expect("a connection");
    let first = connect().await;
    client.disconnect(&first);
    let second = connect().await;
    assert!(!Arc::ptr_eq(&first, &second));
    client.disconnect(&first);
    assert!(Arc::ptr_eq(&second, &connect().await));
}

/// By default, the HTTP/2 library closes a connection after 1,024 frames for calls that it has forgotten.
#[tokio::test]
async fn late_answers_do_not_close_the_connection() {
    use_idle_time();
    let (member, address) = Member::start(1, []).await;
    let (proxy, is_open) = holding_proxy(address).await;
    let connection = client(&[&proxy]).dial(&proxy, None).outcome.await.expect("a connection");
    let read = async || services::kv(connection.channel.clone()).range(v1::RangeRequest::default()).await;
    read().await.expect("an answer");
    for _ in 0..20 {
        is_open.send_replace(false);
        let expected = member.received().len() + 150;
        let arrived = async {
            while member.received().len() < expected {
                sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::select! {
            answers = join_all((0..150).map(|_| read())) => panic!("the proxy let answers pass: {:?}", answers[0]),
            () = arrived => {}
        }
        is_open.send_replace(true);
        read().await.expect("the only connection is still open");
    }
}

/// Regression: callers replaced each expired call with a new one, so an overloaded member never caught up.
#[tokio::test]
async fn only_keep_alives_and_a_few_calls_are_sent_to_a_silent_member() {
    use_idle_time();
    let (_, address) = Member::start(1, []).await;
    let (proxy, is_open) = holding_proxy(address).await;
    let client = ClientBuilder::new([proxy]).retry_budget(0);
    let client = client.build().expect("a client");
    let read = |millis| client.range_with(range(), Level::Linearizable.into(), within(millis));
    read(10_000).await.expect("an answer");
    let endpoints = client.endpoints();
    let members = vec![v1::Member { id: 1, client_addr: endpoints[0].clone(), ..Default::default() }];
    let header = Some(v1::Header { member_id: 1, ..Default::default() });
    // The member advertises the proxy's address, so the client does not take the proxy for a balancer.
    client.learn_members(&endpoints[0], &v1::MembersResponse { header, members }).expect("one cluster");
    is_open.send_replace(false);
    join_all((0..20).map(|_| read(100))).await;

    let reads = join_all((0..20).map(|_| read(1000)));
    let (reads, kept_alive) = tokio::join!(biased; reads, client.keep_alive(1, within(200)));
    let refused = reads.iter().filter(|read| matches!(read, Err(Error::Overloaded { limit: 8, .. })));
    assert_eq!(refused.count(), 12, "{reads:?}");
    assert!(matches!(kept_alive, Err(Error::Deadline { .. })), "it should have been sent: {kept_alive:?}");

    is_open.send_replace(true);
    read(10_000).await.expect("the member answers again");
}

#[tokio::test]
async fn a_held_back_call_moves_to_another_member_and_later_calls_follow_it() {
    use_idle_time();
    let (member, address) = Member::start(1, []).await;
    let (frozen, is_open) = holding_proxy(Member::start(2, []).await.1).await;
    let client = ClientBuilder::new([&frozen, &address]).retry_budget(1).build().expect("a client");
    *client.view() = ClusterView::new(vec![frozen.clone(), address], 0);
    client.dial(&frozen, None).outcome.await.expect("a connection");
    is_open.send_replace(false);
    let ask_frozen = |count| join_all((0..count).map(|_| client.status(&frozen, within(60_000))));
    // Cancelled calls trip the breaker too.
    timeout(Duration::from_millis(100), ask_frozen(20)).await.expect_err("no answer");
    // The budget allows only the first read to fail over.
    let reads = async {
        for _ in 0..3 {
            client.range_with(range(), Level::Linearizable.into(), within(60_000)).await.expect("an answer");
        }
    };
    tokio::select! {
        biased;
        _ = ask_frozen(8) => panic!("these calls should occupy the slots"),
        done = timeout(Duration::from_secs(10), reads) => done.expect("no read was sent to the frozen member"),
    }
    assert_eq!(member.received().len(), 3);
}

#[tokio::test]
async fn calls_that_are_not_polled_keep_no_slot_of_a_tripped_breaker() {
    use_idle_time();
    let (proxy, is_open) = holding_proxy(Member::start(1, []).await.1).await;
    let client = ClientBuilder::new([proxy]).retry_budget(0).build().expect("a client");
    let read = || client.range_with(range(), Level::Linearizable.into(), within(60_000));
    read().await.expect("an answer");

    is_open.send_replace(false);
    let silence = Duration::from_millis(100);
    timeout(silence, join_all((0..20).map(|_| read()))).await.expect_err("no answer");
    let mut parked = join_all((0..20).map(|_| read()));
    timeout(silence, &mut parked).await.expect_err("no answer");

    is_open.send_replace(true);
    read().await.expect("a slot");
}

/// Starts a proxy that accepts one connection. It holds back the member's answers while the returned switch is
/// off.
async fn holding_proxy(member: String) -> (String, watch::Sender<bool>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address").to_string();
    let (switch, mut is_open) = watch::channel(true);
    tokio::spawn(async move {
        let (client, _) = listener.accept().await.expect("a connection");
        drop(listener);
        let (mut from_client, mut to_client) = client.into_split();
        let member = TcpStream::connect(member).await.expect("the member");
        let (mut from_member, mut to_member) = member.into_split();
        tokio::spawn(async move { copy(&mut from_client, &mut to_member).await });
        let mut bytes = [0; 4096];
        while let Ok(read @ 1..) = from_member.read(&mut bytes).await
            && is_open.wait_for(|is_open| *is_open).await.is_ok()
            && to_client.write_all(&bytes[..read]).await.is_ok()
        {}
    });
    (address, switch)
}
