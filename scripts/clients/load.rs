//! Puts unique keys until it is killed, and prints each key once its write is acknowledged: `load
//! ENDPOINTS PREFIX [WRITERS]`, with the endpoints separated by commas.
//!
//! `scripts/test/powercut.sh` compares the output with the keys that survive a power failure. No key is
//! written twice.

use std::{env, process::exit, time::Duration};

use quorate::{Client, ClientBuilder};
use tokio::task::JoinSet;

const WRITERS_DEFAULT: usize = 8;
const VALUE_BYTES: usize = 256;

#[tokio::main]
async fn main() {
    let arguments: Vec<_> = env::args().skip(1).collect();
    let [endpoints, prefix, rest @ ..] = arguments.as_slice() else {
        eprintln!("usage: load ENDPOINTS PREFIX [WRITERS]");
        exit(2);
    };
    let writers = rest.first().map_or(Ok(WRITERS_DEFAULT), |text| text.parse());
    let client = ClientBuilder::new(endpoints.split(',')).sessions(false).build();
    let (Ok(client), Ok(writers)) = (client, writers) else {
        eprintln!("load: invalid endpoints or number of writers");
        exit(2);
    };
    let mut tasks = JoinSet::new();
    for writer in 0..writers {
        tasks.spawn(write(client.clone(), format!("{prefix}{writer}/")));
    }
    tasks.join_all().await;
}

async fn write(client: Client, prefix: String) {
    for number in 0u64.. {
        let key = format!("{prefix}{number:08}");
        match client.put(key.clone(), vec![b'v'; VALUE_BYTES]).await {
            Ok(_) => println!("{key}"),
            // The write may or may not have happened, so the key is neither retried nor printed.
            Err(_) => tokio::time::sleep(Duration::from_millis(20)).await,
        }
    }
}
