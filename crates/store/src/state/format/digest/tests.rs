//! A state whose engine has lost records fails to open.

use std::sync::Arc;

use super::*;
use crate::{
    state::{
        StateMachine,
        format::codec::{self, put_log_id},
        testing::{compact, finish, put},
    },
    storage::{Batch, Engine, Key, MemoryEngine},
};

fn blocks(engine: &dyn Engine) -> Vec<bytes::Bytes> {
    let all = engine.scan(&RecordId::default().block_key(), &Key::blocks_end());
    all.map(|pair| pair.unwrap().0).collect()
}

/// Removes one block, and returns whether opening the state detects that. Then restores the block.
fn detects_loss(engine: &Arc<MemoryEngine>, block: usize) -> bool {
    assert!(StateMachine::open(engine.clone()).is_ok(), "the intact state opens");
    let key = blocks(&**engine)[block].clone();
    let kept = engine.get(&key).unwrap().unwrap();
    let mut lost = Batch::default();
    lost.delete(key.clone());
    engine.write(&lost).unwrap();
    let opened = StateMachine::open(engine.clone()).map(drop);
    let mut back = Batch::default();
    back.put(key, kept);
    engine.write(&back).unwrap();
    match opened {
        Ok(()) => false,
        Err(error) => error.to_string().contains("records"),
    }
}

fn filled() -> (Arc<MemoryEngine>, StateMachine) {
    let engine = Arc::new(MemoryEngine::default());
    let mut machine = StateMachine::open(engine.clone()).unwrap();
    (0..9).for_each(|number| put(&mut machine, &format!("k{}", number % 4)));
    (engine, machine)
}

#[test]
fn a_state_with_a_missing_block_fails_to_open() {
    let (engine, _machine) = filled();
    assert_eq!(blocks(&*engine).len(), 9);
    for block in 0..9 {
        assert!(detects_loss(&engine, block), "the loss of block {block} is not detected");
    }
}

#[test]
fn compaction_does_not_hide_a_lost_block() {
    let (engine, mut machine) = filled();
    let compactor = machine.compactor();
    for round in 0..4 {
        let revision = machine.reader().view().revision;
        compact(&mut machine, revision);
        // Check during compaction and after it.
        compactor.step(1).unwrap();
        put(&mut machine, &format!("k{round}"));
        assert!(detects_loss(&engine, 0));
        finish(&compactor);
        put(&mut machine, "again");
        let last = blocks(&*engine).len() - 1;
        assert!(detects_loss(&engine, 0) && detects_loss(&engine, last));
    }
}

#[test]
fn a_lost_block_is_detected_after_loading_a_snapshot() {
    let (_, machine) = filled();
    let mut bytes = Vec::new();
    machine.pin().write(&mut bytes).unwrap();
    let engine = Arc::new(MemoryEngine::default());
    StateMachine::load(engine.clone(), &bytes[..]).unwrap();
    assert!(detects_loss(&engine, 4));
}

/// Older versions wrote a head without a digest. The next commit adds one.
#[test]
fn a_head_without_a_digest_is_upgraded_by_the_next_commit() {
    let (engine, machine) = filled();
    let view = machine.reader().view();
    let mut head = codec::unsealed(32);
    put_varint(&mut head, view.revision);
    put_varint(&mut head, view.compact_revision);
    put_log_id(&mut head, view.applied);
    let mut batch = Batch::default();
    batch.put(Key::Head.encode(), codec::seal(head, 1));
    engine.write(&batch).unwrap();
    assert!(!detects_loss(&engine, 4), "there is no digest yet");

    let mut machine = StateMachine::open(engine.clone()).unwrap();
    compact(&mut machine, 3);
    finish(&machine.compactor());
    put(&mut machine, "next");
    assert!(detects_loss(&engine, 4));
}
