//! A program whose member does not start can reach the I/O error.

use std::{
    error::Error,
    fs,
    io::{self, ErrorKind},
    net::TcpListener,
};

use quorate::{Config, Node, StartCause};
use tokio::time::{sleep, timeout};

use crate::support::{SOON, ports::free_addr};

fn io_kind(error: &dyn Error) -> Option<ErrorKind> {
    error.source()?.downcast_ref().map(io::Error::kind)
}

async fn failure(config: Config) -> (StartCause, Option<ErrorKind>) {
    let started = timeout(SOON, Node::try_start(config)).await.expect("the start ends");
    let failed = started.expect_err("the start fails");
    (failed.cause(), io_kind(&failed))
}

#[tokio::test]
async fn a_busy_port_is_the_source() {
    let dir = tempfile::tempdir().unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let busy = listener.local_addr().unwrap().to_string();

    let config = Config { listen_peer: busy.clone(), ..Config::standalone(dir.path()) };
    assert_eq!(failure(config).await, (StartCause::Address, Some(ErrorKind::AddrInUse)));

    let config = Config { listen_client: busy, listen_peer: free_addr(), ..Config::standalone(dir.path()) };
    let failed = quorate::serve(config, sleep(SOON)).await.unwrap_err();
    assert_eq!(io_kind(&failed), Some(ErrorKind::AddrInUse));
}

#[tokio::test]
async fn an_unusable_path_is_the_source() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("file");
    fs::write(&file, "").unwrap();

    let config = Config::standalone(file.join("data"));
    assert_eq!(failure(config).await, (StartCause::DataDir, Some(ErrorKind::NotADirectory)));

    let config = Config { audit_log: file.join("audit"), ..Config::standalone(dir.path().join("data")) };
    assert_eq!(failure(config).await, (StartCause::Settings, Some(ErrorKind::NotADirectory)));
}
