//! Finds members through DNS SRV records (RFC 2782).

use hickory_resolver::{Resolver, TokioResolver, net::NetError, proto::rr::RData};
use quorate_types::Error;

/// Marks a name whose SRV records list the members.
const PREFIX: &str = "srv:";

/// Replaces each address of the form `srv:NAME` with the `host:port` of every SRV record for that
/// name, ordered by priority. Returns other addresses unchanged. Uses the system's name servers.
///
/// A client needs this only once, because it learns of later changes from the members. SRV records cannot bootstrap a
/// cluster.
///
/// ```no_run
/// # mod quorate { pub use {quorate_config::discover, quorate_types::Error}; }
/// # async fn example() -> Result<(), quorate::Error> {
/// let endpoints = quorate::discover(&["srv:_quorate._tcp.example.com"]).await?;
/// // Pass them to `Client::connect`.
/// # Ok(()) }
/// ```
///
/// # Errors
/// [`Error::Connection`] if a name has no SRV record, or no name server answers.
pub async fn discover(addresses: &[impl AsRef<str>]) -> Result<Vec<String>, Error> {
    let mut found = Vec::new();
    for address in addresses.iter().map(AsRef::as_ref) {
        let Some(name) = srv_name(address) else {
            found.push(address.to_owned());
            continue;
        };
        let failed = |why| Error::Connection { endpoint: address.to_owned(), why, maybe_committed: false };
        let resolver = Resolver::builder_tokio().and_then(|builder| builder.build());
        let resolver = resolver.map_err(|error| failed(format!("cannot find a name server: {error}")))?;
        found.extend(targets(&resolver, name).await.map_err(failed)?);
    }
    Ok(found)
}

/// Returns the name in `srv:NAME`. `srv:7401` does not match, because it means a port on the host `srv`.
fn srv_name(address: &str) -> Option<&str> {
    address.strip_prefix(PREFIX).filter(|name| name.parse::<u16>().is_err())
}

async fn targets(resolver: &TokioResolver, name: &str) -> Result<Vec<String>, String> {
    const NO_RECORD: &str = "the name has no SRV record";
    let explain = |error: NetError| match error.is_no_records_found() {
        true => NO_RECORD.to_owned(),
        false => format!("cannot look up its SRV records: {error}"),
    };
    let mut targets = Vec::new();
    for record in resolver.srv_lookup(name).await.map_err(explain)?.answers() {
        // The target "." means that the service is not offered.
        if let RData::SRV(srv) = &record.data
            && !srv.target.is_root()
        {
            // Host names in certificates have no trailing dot.
            let host = srv.target.to_ascii();
            targets.push((srv.priority, format!("{}:{}", host.trim_end_matches('.'), srv.port)));
        }
    }
    if targets.is_empty() {
        return Err(NO_RECORD.to_owned());
    }
    targets.sort();
    Ok(targets.into_iter().map(|(_, address)| address).collect())
}

#[cfg(test)]
mod tests {
    use hickory_resolver::{
        config::{NameServerConfig, ResolverConfig},
        proto::{
            op::Message,
            rr::{Record, rdata::SRV},
        },
    };
    use tokio::net::UdpSocket;

    use super::*;

    /// Runs a lookup against a name server that serves `records` (priority, host, port).
    async fn look_up(records: &'static [(u16, &str, u16)]) -> Result<Vec<String>, String> {
        let socket = UdpSocket::bind("127.0.0.1:0").await.expect("a port");
        let addr = socket.local_addr().expect("an address");
        tokio::spawn(async move {
            let mut query = [0; 1024];
            while let Ok((length, from)) = socket.recv_from(&mut query).await {
                let mut answer = Message::from_vec(&query[..length]).expect("a query").into_response();
                for (priority, host, port) in records {
                    let srv = SRV::new(*priority, 0, *port, host.parse().expect("a name"));
                    answer.add_answer(Record::from_rdata(
                        answer.queries[0].name().clone(),
                        1,
                        RData::SRV(srv),
                    ));
                }
                socket.send_to(&answer.to_vec().expect("an answer"), from).await.expect("sent");
            }
        });
        let mut server = NameServerConfig::udp(addr.ip());
        server.connections[0].port = addr.port();
        let config = ResolverConfig::from_name_servers(vec![server]);
        let resolver = Resolver::builder_with_config(config, Default::default()).build().expect("a resolver");
        targets(&resolver, "_quorate._tcp.example.com.").await
    }

    #[tokio::test]
    async fn targets_are_ordered_by_priority() {
        let found = look_up(&[(20, "a.example.com.", 7401), (10, "b.example.com.", 7402)]).await;
        assert_eq!(found.expect("two records"), ["b.example.com:7402", "a.example.com:7401"]);
    }

    #[tokio::test]
    async fn a_name_without_targets_is_an_error() {
        for records in [&[][..], &[(0, ".", 0)]] {
            assert_eq!(look_up(records).await.expect_err("no target"), "the name has no SRV record");
        }
    }

    #[tokio::test]
    async fn non_srv_addresses_are_unchanged() {
        let addresses = ["db1:7401", "srv:7401"];
        assert_eq!(discover(&addresses).await.expect("nothing to look up"), addresses);
    }
}
