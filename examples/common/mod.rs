//! A local cluster for the examples: three members in this process that also serve remote clients.

use std::{collections::BTreeMap, error::Error, net::TcpListener, time::Duration};

use quorate::{Client, Config, MemberAddr};
use tempfile::TempDir;

/// A cluster that runs until the process exits.
pub struct LocalCluster {
    /// The client addresses.
    pub endpoints: Vec<String>,
    _dir: TempDir,
}

impl LocalCluster {
    /// Starts three members and waits until they serve reads.
    pub async fn start() -> Result<LocalCluster, Box<dyn Error>> {
        let dir = tempfile::tempdir()?;
        // Bind all ports before releasing any, so that they are distinct.
        let listeners = (0..6).map(|_| TcpListener::bind("127.0.0.1:0")).collect::<Result<Vec<_>, _>>()?;
        let mut members = BTreeMap::new();
        for (id, pair) in (1..).zip(listeners.chunks(2)) {
            let [peer, client] = [&pair[0], &pair[1]].map(|listener| listener.local_addr());
            members.insert(id, MemberAddr { peer: peer?.to_string(), client: client?.to_string() });
        }
        drop(listeners);
        for id in members.keys() {
            let data_dir = dir.path().join(id.to_string());
            let config = Config { id: *id, members: members.clone(), data_dir, ..Config::default() };
            tokio::spawn(quorate::serve(config, std::future::pending()));
        }
        let endpoints: Vec<String> = members.into_values().map(|member| member.client).collect();
        let client = Client::connect(endpoints.clone())?;
        while client.get("ready").await.is_err() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        println!("three members are ready");
        Ok(LocalCluster { endpoints, _dir: dir })
    }
}
