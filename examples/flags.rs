//! A replica that keeps the keys under `flags/` in memory. Arguments: `DIR OWN_ADDRESS CLIENT_ADDRESS PEER,PEER,PEER`.

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let [_, dir, own, client, peers] = &std::env::args().collect::<Vec<_>>()[..] else {
        return Err("usage: flags DIR OWN_ADDRESS CLIENT_ADDRESS PEER,PEER,PEER".into());
    };
    let config = quorate::Config::replica(dir, own, peers.split(','));
    let node = quorate::Node::start(quorate::Config { advertise_client: client.clone(), ..config }).await?;
    let _server = node.serve().await?;
    node.ready().await?;
    let mut mirror = node.mirror("flags/").await?;
    let mut flags = mirror.snapshot();
    loop {
        println!("{} flags, dark={:?}", flags.len(), flags.value("flags/dark"));
        flags = mirror.changed().await?;
    }
}
