//! The least that a replicated put can cost on a machine: processes that only send, write and sync.
//!
//! `floor member FILE [FOLLOWER…]` prints its address, and serves one connection. `floor client LEADER SECONDS` prints
//! how many puts it has made.

use std::{
    error::Error,
    fs::File,
    io::{self, Read, Write},
    net::{TcpListener, TcpStream},
    os::unix::fs::FileExt,
    time::Instant,
};

/// About the size of a put of 256 bytes.
type Message = [u8; 320];

/// The log is a ring of this many pages, which are allocated in advance.
const PAGES: usize = 1024;
const PAGE_BYTES: usize = 4096;

fn main() -> Result<(), Box<dyn Error>> {
    match &std::env::args().collect::<Vec<_>>()[1..] {
        [role, file, followers @ ..] if role == "member" => Ok(serve(file, followers)?),
        [role, leader, seconds] if role == "client" => Ok(put(leader, seconds.parse()?)?),
        _ => Err("usage: floor member FILE [FOLLOWER…] | floor client LEADER SECONDS".into()),
    }
}

fn connect(address: &String) -> io::Result<TcpStream> {
    TcpStream::connect(address).and_then(|stream| stream.set_nodelay(true).map(|()| stream))
}

fn serve(file: &str, followers: &[String]) -> io::Result<()> {
    let mut log = File::create(file)?;
    (0..PAGES).try_for_each(|_| log.write_all(&[0; PAGE_BYTES]))?;
    log.sync_all()?;
    let mut followers = followers.iter().map(connect).collect::<io::Result<Vec<_>>>()?;
    let listener = TcpListener::bind("127.0.0.1:0")?;
    println!("{}", listener.local_addr()?);
    let (mut caller, mut message): (_, Message) = (listener.accept()?.0, [0; _]);
    caller.set_nodelay(true)?;
    for offset in (0..PAGES * PAGE_BYTES - message.len()).step_by(message.len()).cycle() {
        if caller.read_exact(&mut message).is_err() {
            break;
        }
        followers.iter_mut().try_for_each(|follower| follower.write_all(&message))?;
        log.write_all_at(&message, offset as u64)?;
        log.sync_data()?;
        followers.iter_mut().try_for_each(|follower| follower.read_exact(&mut message))?;
        caller.write_all(&message)?;
    }
    Ok(())
}

fn put(leader: &String, seconds: f64) -> io::Result<()> {
    let (mut leader, mut message): (_, Message) = (connect(leader)?, [1; _]);
    let (began, mut puts) = (Instant::now(), 0);
    while began.elapsed().as_secs_f64() < seconds {
        leader.write_all(&message)?;
        leader.read_exact(&mut message)?;
        puts += 1;
    }
    println!("{puts}");
    Ok(())
}
