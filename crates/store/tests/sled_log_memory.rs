//! Measures the memory of the log on sled. The test needs a process of its own.

use std::{error::Error, fs, sync::mpsc::sync_channel};

use quorate_store::log::{Kind, Owner, Record, open};
use quorate_types::LogId;

fn peak_mib() -> Option<u64> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let kib: u64 = status.split_once("VmHWM:")?.1.split_whitespace().next()?.parse().ok()?;
    Some(kib >> 10)
}

#[test]
fn the_log_on_sled_takes_and_purges_more_entries_than_it_keeps_in_memory() -> Result<(), Box<dyn Error>> {
    let dir = tempfile::tempdir()?;
    let log = open(Kind::Sled, dir.path(), Owner { cluster_id: 1, node_id: 1 })?;

    for index in 0..128 {
        let record = Record { at: LogId { term: 1, index }, payload: vec![7; 1 << 20].into() };
        let (done, synced) = sync_channel(1);
        log.append(vec![record], Box::new(move |result| drop(done.send(result))))?;
        synced.recv()??;
    }
    log.purge(LogId { term: 1, index: 126 })?;
    log.close()?;

    let peak_mib = peak_mib().ok_or("no figure for the memory")?;
    assert!(peak_mib < 128, "{peak_mib} MiB");
    Ok(())
}
