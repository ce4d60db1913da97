//! One member of a test cluster.

use std::{
    collections::BTreeMap,
    error::Error as _,
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
};

use parking_lot::Mutex;
use quorate_common::env::{Env, blocking, is_machine_failure};
use quorate_config::{Config, MemberAddr};
use quorate_node::{Disks, StartError};
use quorate_types::Error;
use tokio_util::sync::CancellationToken;

use super::{
    busy, failed,
    network::{Links, MemberNet},
    port::Port,
};
use crate::{
    node::Node,
    server::{Server, ServerError},
};

/// What a member keeps across restarts.
pub(super) struct MemberSetup {
    /// The member's settings. Their `data_dir` holds one directory for each run of the member.
    config: Config,
    net: Arc<MemberNet>,
    client_port: Port,
}

impl MemberSetup {
    /// Reserves the ports of `size` members, and configures them to keep their data under `dir`.
    pub fn arrange(
        size: usize,
        dir: &Path,
        links: &Arc<Mutex<Links>>,
        mut configure: impl FnMut(&mut Config),
    ) -> Result<Vec<MemberSetup>, Error> {
        let ports = (0..size).map(|_| Ok((Port::reserve()?, Port::reserve()?)));
        let ports: Vec<_> = ports.collect::<io::Result<_>>().map_err(failed("reserve a port"))?;
        let addrs = |(peer, client): &(Port, Port)| MemberAddr {
            peer: peer.address.to_string(),
            client: client.address.to_string(),
        };
        let members: BTreeMap<_, _> = (1..).zip(ports.iter().map(addrs)).collect();
        let ids: BTreeMap<_, _> = members.iter().map(|(id, addr)| (addr.peer.clone(), *id)).collect();

        let election_timeout_max = busy::election_timeout_max(size);
        let setup = |(id, (peer_port, client_port)): (u64, (Port, Port))| {
            let data_dir = dir.join(format!("member-{id}"));
            let given =
                Config { id, data_dir, members: members.clone(), election_timeout_max, ..Config::default() };
            let mut config = given.clone();
            configure(&mut config);
            check_placement(&given, &config)?;
            let net = Arc::new(MemberNet { id, peer_port, ids: ids.clone(), links: links.clone() });
            Ok(MemberSetup { config, net, client_port })
        };
        (1..).zip(ports).map(setup).collect()
    }

    fn data_dir(&self, run: u32) -> PathBuf {
        self.config.data_dir.join(format!("run-{run}"))
    }
}

/// Refuses changes to the settings that the cluster chooses.
fn check_placement(given: &Config, changed: &Config) -> Result<(), Error> {
    let placement = |config: &Config| {
        let listeners = [config.listen_peer.clone(), config.listen_client.clone()];
        (config.id, config.data_dir.clone(), config.members.clone(), config.advertised(), listeners)
    };
    match placement(given) == placement(changed) {
        true => Ok(()),
        false => Err(Error::Invalid(
            "a test cluster chooses the ids, addresses and data directories: leave them unchanged".into(),
        )),
    }
}

/// One run of a member, from a start to the next one.
pub(super) struct Member {
    setup: Arc<MemberSetup>,
    /// Counts the starts.
    run: u32,
    pub node: Node,
    /// `None` once the member is stopped.
    pub server: Option<Server>,
}

impl Member {
    pub async fn start(setup: Arc<MemberSetup>, run: u32) -> Result<Member, Error> {
        let config = Config { data_dir: setup.data_dir(run), ..setup.config.clone() };
        let env = Env::real().with_net(setup.net.clone());
        let started =
            quorate_node::Node::start_on(Arc::new(Disks), env, config, CancellationToken::new()).await;
        let node = Node::new(started.map_err(start_failed)?);

        let listener = setup.client_port.listen().map_err(failed("listen for clients"))?;
        let server = node.serve_on(listener).map_err(|error| match error {
            ServerError::Config(error) => error,
            error => Error::Stopped(error.to_string()),
        })?;
        Ok(Member { setup, run, node, server: Some(server) })
    }

    /// Starts the next run of a stopped member. It runs on a copy of the data, because the test may have kept a
    /// handle to the stopped node, and every handle keeps the files locked.
    pub fn start_again(&self) -> impl Future<Output = Result<Member, Error>> + use<> {
        let (setup, run) = (self.setup.clone(), self.run + 1);
        let (from, to) = (setup.data_dir(self.run), setup.data_dir(run));
        async move {
            let copied = blocking(move || copy_dir(&from, &to)).await.map_err(io::Error::other);
            copied.flatten().map_err(failed("copy a member's data"))?;
            let member = Member::start(setup, run).await?;
            // What is left is removed with the cluster.
            let _ = fs::remove_dir_all(member.setup.data_dir(run - 1));
            Ok(member)
        }
    }

    pub fn is_running(&self) -> bool {
        !self.node.inner.stopping().is_cancelled()
    }
}

/// Tells a failure of the machine from a setting that the member refuses.
fn start_failed(error: StartError) -> Error {
    let cause = error.source().and_then(|source| source.downcast_ref());
    if cause.is_some_and(is_machine_failure) { Error::Stopped(error.to_string()) } else { error.into() }
}

fn copy_dir(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let (from, to) = (entry.path(), to.join(entry.file_name()));
        match entry.file_type()?.is_dir() {
            true => copy_dir(&from, &to)?,
            false => fs::copy(from, to).map(drop)?,
        }
    }
    Ok(())
}
