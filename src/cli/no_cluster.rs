//! Advice for a user who has neither started a cluster nor named one.

use std::{io::ErrorKind, time::Duration};

use quorate_commands::{Failure, exit_code};
use tokio::{net::TcpStream, time::timeout};

/// A closed port of this machine refuses at once. A paused member with a full backlog never answers.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(200);

/// Adds the remedy if nothing listens at any of the `endpoints`.
pub(super) async fn suggest_start(mut failure: Failure, endpoints: &[String]) -> Failure {
    if failure.code == exit_code::FAILED && are_all_closed(endpoints).await {
        failure.message += "; start a cluster with `quorate cluster start`, or name yours with --endpoints";
    }
    failure
}

async fn are_all_closed(endpoints: &[String]) -> bool {
    for endpoint in endpoints {
        let connected = timeout(CONNECT_TIMEOUT, TcpStream::connect(endpoint)).await;
        if !matches!(connected, Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused) {
            return false;
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpSocket;

    use super::*;

    fn closed_port() -> TcpSocket {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        socket
    }

    #[tokio::test]
    async fn a_start_is_suggested_only_if_no_member_listens() {
        let (first, second) = (closed_port(), closed_port());
        let endpoints = [&first, &second].map(|socket| socket.local_addr().unwrap().to_string());
        let suggests =
            async |failure| suggest_start(failure, &endpoints).await.message.contains("cluster start");

        assert!(suggests(Failure::other("no answer")).await);
        assert!(!suggests(Failure::usage("the key is empty")).await);

        let _member = second.listen(1).unwrap();
        assert!(!suggests(Failure::other("Connection refused")).await);
    }
}
