//! `scan` and `backup`.

use futures::TryStreamExt;
use quorate::{Bytes, Consistency, Error, KeyRange, KvApi, Scan};
use quorate_store::state::snapshot::backup;

use super::start;
use crate::node_and_client::member::{assert_refused, error, options, pairs};

#[tokio::test]
async fn a_scan_reads_the_state_of_the_time_of_its_call() -> Result<(), Error> {
    let (store, _member) = start().await;
    // Each value fills a chunk.
    for key in ["a", "b", "c"] {
        store.put(key, vec![0; 300 << 10]).await?;
    }
    let scan = Scan { keys: KeyRange::all(), revision: 0, keys_only: false };
    let scan = store.scan(scan, Consistency::default(), options()).await?;
    let deleted = store.delete("c").await?.header.revision;
    assert_eq!(scan.header.revision, deleted - 1);
    let chunks: Vec<_> = scan.chunks.try_collect().await?;
    let keys: Vec<Vec<_>> = chunks.iter().map(|chunk| chunk.iter().map(|kv| &kv.key).collect()).collect();
    assert_eq!(keys, [["a"], ["b"], ["c"]]);
    Ok(())
}

#[tokio::test]
async fn a_scan_that_cannot_start_fails_in_the_call() -> Result<(), Error> {
    let (store, _member) = start().await;
    let scan = |keys, revision| {
        store.scan(Scan { keys, revision, keys_only: true }, Consistency::default(), options())
    };
    let old = store.put("a", "1").await?.header.revision;
    let new = store.put("b", "2").await?.header.revision;
    assert_eq!(pairs(&scan(KeyRange::all(), old).await?.chunks.try_concat().await?), "a=");
    store.compact(new, options()).await?;
    assert_eq!(error(scan(KeyRange::all(), old).await), Error::Compacted { requested: old, compacted: new });
    let future = Error::FutureRevision { requested: new + 1, current: new };
    assert_eq!(error(scan(KeyRange::all(), new + 1).await), future);
    assert_refused(scan(KeyRange::key(""), 0).await, "invalid", "key is empty");
    Ok(())
}

#[tokio::test]
async fn a_backup_holds_the_writes_before_its_call() -> Result<(), Error> {
    let (store, _member) = start().await;
    let written = store.put("a", "1").await?.header.revision;
    let answer = store.backup(Consistency::default(), options()).await?;
    assert_eq!(answer.header.revision, written);
    let file = answer.parts.try_collect::<Vec<Bytes>>().await?.concat();
    backup::verify(&file[..]).expect("a sound backup");
    assert_eq!(backup::read_revision(&file[..]).expect("a revision"), written);
    Ok(())
}
