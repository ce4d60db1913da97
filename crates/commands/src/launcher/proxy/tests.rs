use super::*;

const READ_TIMEOUT: Duration = Duration::from_millis(200);

/// Returns a network, and the two ends of a connection from member 1 to member 2.
async fn connect() -> (Network, TcpStream, TcpStream) {
    let target = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let addr = target.local_addr().expect("a bound port").to_string();
    let peers = BTreeMap::from([(1, "127.0.0.1:1".to_owned()), (2, addr)]);
    let network = Network::start(&peers, &BTreeMap::new()).await.expect("ports");
    let near = TcpStream::connect(&network.proxies[&(1, 2)]).await.expect("the proxy accepts");
    near.set_nodelay(true).expect("an open socket");
    let (far, _) = target.accept().await.expect("the proxy dials the target");
    (network, near, far)
}

/// Waits until the traffic from member 1 to member 2 meets a condition.
async fn wait_for(network: &Network, condition: impl Fn(Traffic) -> bool) {
    let began = Instant::now();
    while !condition(network.traffic(&[(1, 2)])) {
        assert!(began.elapsed() < Duration::from_secs(30), "the traffic is not counted");
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

#[tokio::test]
async fn a_cut_stops_bytes_in_one_direction_until_it_ends() {
    let (network, mut near, mut far) = connect().await;
    let mut byte = [0];

    let cut = network.inject([(1, 2)], LinkFault::Cut);
    near.write_all(b"a").await.expect("a write");
    tokio::time::timeout(READ_TIMEOUT, far.read_exact(&mut byte)).await.expect_err("requests are cut");
    far.write_all(b"b").await.expect("a write");
    near.read_exact(&mut byte).await.expect("responses still get through");
    wait_for(&network, |traffic| traffic.held > 0).await;

    network.end(cut);
    far.read_exact(&mut byte).await.expect("the held byte arrives");
    assert_eq!(&byte, b"a");
    drop(far);
    assert_eq!(near.read(&mut byte).await.expect("the end of the stream"), 0, "the proxy closes both sides");
}

#[tokio::test]
async fn a_silent_loss_keeps_the_connection_open_until_it_ends() {
    let (network, mut near, mut far) = connect().await;
    let mut byte = [0];

    let loss = network.inject_silent_loss([(1, 2)], 1.0);
    near.write_all(b"a").await.expect("a write");
    wait_for(&network, |traffic| traffic.closed > 0).await;
    assert_eq!([(1, 2), (2, 1)].map(|direction| network.chunks(direction)), [1, 0]);
    far.write_all(b"b").await.expect("a write");
    near.read_exact(&mut byte).await.expect("the other direction still works");

    network.end(loss);
    assert_eq!(far.read(&mut byte).await.expect("the end of the stream"), 0, "the byte is lost");
}

#[tokio::test]
async fn ending_one_fault_does_not_heal_another() {
    let (network, mut near, mut far) = connect().await;
    let first = network.inject([(1, 2)], LinkFault::Cut);
    network.inject(Network::between(&[1], &[2]), LinkFault::Cut);
    network.end(first);
    near.write_all(b"a").await.expect("a write");
    let mut byte = [0];
    tokio::time::timeout(READ_TIMEOUT, far.read_exact(&mut byte)).await.expect_err("the link is still cut");
    network.heal();
    far.read_exact(&mut byte).await.expect("the held byte arrives");
}

#[tokio::test]
async fn a_delay_adds_latency_without_limiting_throughput() {
    let (network, mut near, mut far) = connect().await;
    let delay = Duration::from_millis(100);
    network.inject([(1, 2)], LinkFault::Delay(delay));
    let start = Instant::now();
    near.write_all(b"a").await.expect("a write");
    far.read_exact(&mut [0]).await.expect("the byte arrives");
    assert!(start.elapsed() >= delay, "the byte is delayed: {:?}", start.elapsed());

    // The delays overlap: each chunk's delay begins while all earlier chunks are still in transit.
    network.inject([(1, 2)], LinkFault::Delay(Duration::from_secs(3600)));
    for chunks in 2..50 {
        near.write_all(b"a").await.expect("a write");
        wait_for(&network, |traffic| traffic.delayed == chunks).await;
    }
}

#[tokio::test]
async fn a_reset_and_a_lossy_link_close_the_connection() {
    let mut byte = [0];
    let (network, mut near, _far) = connect().await;
    network.reset([(1, 2)]);
    assert!(!matches!(near.read(&mut byte).await, Ok(1..)), "a reset closes the connection");
    let (network, mut near, mut far) = connect().await;
    network.inject([(1, 2)], LinkFault::Lossy(1.0));
    near.write_all(b"a").await.expect("a write");
    assert!(!matches!(far.read(&mut byte).await, Ok(1..)), "a lost chunk closes the connection");
    assert_eq!(network.traffic(&[(1, 2)]).closed, 1);
}

#[tokio::test]
async fn connections_share_the_bandwidth_of_a_link() {
    let target = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let addr = target.local_addr().expect("a bound port").to_string();
    let peers = BTreeMap::from([(1, "127.0.0.1:1".to_owned()), (2, addr)]);
    let network = Network::start(&peers, &BTreeMap::new()).await.expect("ports");
    network.inject([(1, 2)], LinkFault::Throttle(100_000));
    let transfer = async || {
        let mut near = TcpStream::connect(&network.proxies[&(1, 2)]).await.expect("the proxy accepts");
        near.write_all(&[0; 20_000]).await.expect("a write");
        near
    };
    let start = Instant::now();
    let _senders = [transfer().await, transfer().await];
    for _ in 0..2 {
        let (mut far, _) = target.accept().await.expect("the proxy dials the target");
        far.read_exact(&mut [0; 20_000]).await.expect("all bytes arrive");
    }
    assert!(start.elapsed() >= Duration::from_millis(399), "40 KB took {:?}", start.elapsed());
}
