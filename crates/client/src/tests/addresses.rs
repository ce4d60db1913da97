//! Tests that a call waits for nothing but its own deadline.

use super::*;

#[tokio::test]
async fn no_call_waits_for_an_endpoint_that_has_never_worked() {
    use_idle_time();
    let ((_first, first), (_second, second)) = (frozen(), frozen());
    let client = client(&[&first, &second, &Member::start(1, []).await.1]);
    for limit_ms in [400].into_iter().chain([95; 14]) {
        let read = client.range_with(range(), Level::Linearizable.into(), within(5000));
        timeout(Duration::from_millis(limit_ms), read).await.expect("no wait").expect("an answer");
        sleep(Duration::from_millis(250)).await;
    }
}

#[tokio::test]
async fn the_default_budget_ends_no_call() {
    use_idle_time();
    let (_, address) = Member::start(1, [Act::Fail(Error::NoQuorum), Act::Fail(Error::NoLeader)]).await;
    let client = client(&[&address]);
    while client.inner.budget.take() {}
    client.put_with(put(), within(60_000)).await.expect("written");
}

#[tokio::test]
async fn a_write_to_a_proxy_without_a_member_is_known_to_have_failed() {
    let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let channel = Env::real().net().channel(&proxy.local_addr().unwrap().to_string()).unwrap();
    tokio::spawn(async move {
        while let Ok((mut accepted, _)) = proxy.accept().await {
            accepted.read_u8().await.unwrap();
        }
    });
    let status = connection::services::kv(channel).put(v1::PutRequest::default()).await.unwrap_err();
    let error = quorate_common::pb::convert::from_status(
        &status,
        "the proxy",
        quorate_common::pb::convert::RequestKind::Write,
    );
    assert!(!error.maybe_committed(), "{error:?}");
}

#[tokio::test]
async fn ending_a_lease_in_an_outage_waits_for_one_timeout() {
    use_idle_time();
    let ((_listener, address), limit) = (frozen(), Duration::from_secs(1));
    let client = ClientBuilder::new([address]).timeout(limit).build().expect("a client");
    let granted = quorate_types::Granted { id: 7, ttl: Duration::from_secs(10) };
    let lease = recipes::KeptLease::keep(&client, granted, Env::real().now());
    timeout(2 * limit, lease.end()).await.expect("further attempts run in the background");
}
