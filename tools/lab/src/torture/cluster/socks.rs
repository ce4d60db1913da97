//! Leads the connections between etcd's members through the proxies.
//!
//! There is one proxy for each ordered pair of members, but all of etcd's members dial a peer at the same URL. They do
//! respect `HTTP_PROXY`. So each member gets a SOCKS5 server (RFC 1928) of its own, which connects it to its proxy for
//! the requested peer, and to nothing else.

use std::{collections::BTreeMap, io, net::SocketAddr, sync::Arc};

use quorate_types::NodeId;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional},
    net::{TcpListener, TcpStream},
    task::JoinSet,
};

use super::proxy::Network;

const VERSION: u8 = 5;
const NO_AUTHENTICATION: [u8; 2] = [VERSION, 0];
/// The start of a request to connect to an IPv4 address.
const CONNECT: [u8; 4] = [VERSION, 1, 0, 1];
const CONNECTED: [u8; 10] = [VERSION, 0, 0, 1, 0, 0, 0, 0, 0, 0];

/// The address of the proxy for each peer's port.
type Routes = BTreeMap<u16, String>;

/// The SOCKS servers of all members. Dropping it stops them.
pub struct Routers {
    addrs: BTreeMap<NodeId, SocketAddr>,
    _tasks: JoinSet<()>,
}

impl Routers {
    pub async fn start(network: &Network, peer_addrs: &BTreeMap<NodeId, String>) -> io::Result<Routers> {
        let mut addrs = BTreeMap::new();
        let mut tasks = JoinSet::new();

        for from in peer_addrs.keys() {
            let route = |(to, addr): (&NodeId, &String)| {
                Some((addr.parse::<SocketAddr>().ok()?.port(), network.peer_addr(*from, *to)?.to_owned()))
            };
            let routes: Routes = peer_addrs.iter().filter_map(route).collect();

            let listener = TcpListener::bind("127.0.0.1:0").await?;
            addrs.insert(*from, listener.local_addr()?);
            tasks.spawn(serve(listener, Arc::new(routes)));
        }
        Ok(Routers { addrs, _tasks: tasks })
    }

    /// Returns the value of `HTTP_PROXY` for a member.
    pub fn url(&self, member: NodeId) -> String {
        format!("socks5://{}", self.addrs[&member])
    }
}

async fn serve(listener: TcpListener, routes: Arc<Routes>) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => {
                let Ok((near, _)) = accepted else { continue };
                connections.spawn(forward(near, routes.clone()));
            }
            Some(_) = connections.join_next() => {}
        }
    }
}

async fn forward(mut near: TcpStream, routes: Arc<Routes>) -> io::Result<()> {
    near.set_nodelay(true)?;
    let port = requested_port(&mut near).await?;

    let proxy = routes.get(&port).ok_or(io::ErrorKind::ConnectionRefused)?;
    let mut far = TcpStream::connect(proxy).await?;
    far.set_nodelay(true)?;

    near.write_all(&CONNECTED).await?;
    copy_bidirectional(&mut near, &mut far).await.map(drop)
}

async fn requested_port(near: &mut TcpStream) -> io::Result<u16> {
    let [_version, methods] = near.read_u16().await?.to_be_bytes();
    near.read_exact(&mut vec![0; methods.into()]).await?;
    near.write_all(&NO_AUTHENTICATION).await?;

    if near.read_u32().await?.to_be_bytes() != CONNECT {
        return Err(io::ErrorKind::Unsupported.into());
    }
    let _host = near.read_u32().await?;
    near.read_u16().await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_connection_takes_the_link_of_the_member_that_dials() {
        let peer = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = peer.local_addr().unwrap();
        let peers = [(1, String::new()), (2, String::new()), (3, addr.to_string())].into();
        let network = Network::start(&peers, &BTreeMap::new()).await.unwrap();
        let routers = Routers::start(&network, &peers).await.unwrap();

        let mut near = TcpStream::connect(routers.addrs[&2]).await.unwrap();
        let request = [&[VERSION, 1, 0][..], &CONNECT, &[0; 4], &addr.port().to_be_bytes(), b"x"].concat();
        near.write_all(&request).await.unwrap();
        assert_eq!(peer.accept().await.unwrap().0.read_u8().await.unwrap(), b'x');
        assert_eq!([(1, 3), (2, 3)].map(|link| network.traffic(&[link]).connections), [0, 1]);
    }
}
