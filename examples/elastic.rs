//! A replica that manages its own membership. Arguments: `DIR OWN_ADDRESS PEER,PEER,PEER`. Ctrl-C stops it. If a file
//! `DIR.leave` exists by then, it also leaves the cluster.

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let [_, dir, own, peers] = &std::env::args().collect::<Vec<_>>()[..] else {
        return Err("usage: elastic DIR OWN_ADDRESS PEER,PEER,PEER".into());
    };
    let node = quorate::Node::start(quorate::Config::replica(dir, own, peers.split(','))).await?;
    println!("started as member {}", node.id());
    tokio::select! {
        signal = tokio::signal::ctrl_c() => signal?,
        reason = node.failed() => return Err(reason.into()),
    }
    let is_leaving = std::fs::exists(format!("{dir}.leave"))?;
    Ok(if is_leaving { node.leave().await } else { node.shutdown().await }?)
}
