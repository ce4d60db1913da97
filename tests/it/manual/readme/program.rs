use quorate::{Config, Error, Level, Node};

#[tokio::main]
async fn main() -> Result<(), Error> {
    let node = Node::start(Config::standalone("data")).await?;
    node.put("greeting", "hello").await?;

    let answer = node.get("greeting").at(Level::Lease).await?;
    let value = String::from_utf8_lossy(answer.value().expect("the key exists"));
    println!("{value}, proved by {}", answer.evidence.mechanism.name());
    node.shutdown().await
}
