//! The operations of the state machine and the log whose instructions `cargo xtask bench instructions` counts.
//!
//! Each `measured_` function repeats one operation, and the program prints how often. Only the thread of `main` is
//! counted, so the log writes on it, too.

#![expect(clippy::print_stdout, reason = "its output is the point")]

use std::error::Error;
use std::sync::Arc;

use bytes::Bytes;
use concord_core::{
    Batch, Command, Group, Key, Lifetime, LogIndex, Machine, Meta, ReadView, SessionId, Settings, Store,
    Term, Timestamp, Value,
};
use concord_raft::log::{self, Host, LogOptions, LogStore};
use concord_raft::os::OsDisk;
use concord_raft::types::{EncodedBatch, Entry, Payload, log_id};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::oneshot;

type Failure = Box<dyn Error + Send + Sync>;

const KEYS: u64 = 10_000;
const VALUE_BYTES: usize = 100;
/// The revisions that are kept. Each write compacts an older one.
const REVISIONS: u64 = 5_000;
/// The requests in an entry.
const BATCH: u64 = 256;
/// The entries that are encoded, decoded and applied.
const ENTRIES: u64 = 8;
const READS: u64 = 2_048;
const APPENDS: u64 = 128;
/// The log entries of an append.
const APPENDED: u64 = 16;

fn main() -> Result<(), Failure> {
    state()?;
    append()?;
    for (operation, count) in [
        ("encode", ENTRIES * BATCH),
        ("decode", ENTRIES * BATCH),
        ("apply", ENTRIES * BATCH),
        ("read", READS),
        ("append", APPENDS * APPENDED),
    ] {
        println!("{operation} {count}");
    }
    Ok(())
}

fn state() -> Result<(), Failure> {
    let mut store = Store::empty();
    let mut settings = Settings::INITIAL;
    settings.compaction.keep_revisions = Some(REVISIONS);
    let (meta, batch) = entry(1, vec![Command::Configure(settings).to_bytes()]);
    store.apply(meta, &batch);
    // The overwrites of a second pass leave as many patches in the leaves as a running node has.
    let measured_from = 2 + 2 * KEYS.div_ceil(BATCH);
    for index in 2..measured_from {
        let (meta, batch) = puts(index);
        let _view = store.view();
        store.apply(meta, &batch);
    }
    let entries: Vec<_> = (measured_from..)
        .take(usize::try_from(ENTRIES)?)
        .map(puts)
        .collect();
    let encoded = measured_encode(&entries);
    let decoded = measured_decode(&encoded)?;
    let before = store.view().revision().get();
    measured_apply(&mut store, &decoded);
    let view = store.view();
    let written = view.revision().get() - before;
    let keys: Vec<Key> = (0..READS).map(key).collect();
    let found = measured_read(&view, &keys);
    if (written, found) != (ENTRIES * BATCH, keys.len()) {
        return Err(format!("{written} keys were written, and {found} found").into());
    }
    Ok(())
}

fn entry(index: u64, requests: Vec<Bytes>) -> (Meta, Batch) {
    let meta = Meta {
        index: LogIndex::new(index),
        term: Term::new(1),
    };
    let group = Group {
        session: SessionId::new(1),
        opens: index == 1,
        acked_below: index * BATCH,
        first_sequence: index * BATCH,
        requests,
    };
    let batch = Batch {
        proposed_at: Timestamp::new(1_000 * index),
        groups: vec![group],
    };
    (meta, batch)
}

/// Returns an entry that writes other keys than the entries before and after it.
fn puts(index: u64) -> (Meta, Batch) {
    let put = |place| Command::Put {
        key: key(index * BATCH + place),
        value: Value::binary(vec![7; VALUE_BYTES]).into(),
        lifetime: Lifetime::Forever,
        condition: None,
        return_previous: false,
    };
    entry(index, (0..BATCH).map(|place| put(place).to_bytes()).collect())
}

/// Returns one of all keys for each number. Numbers that follow each other have keys in different places.
fn key(number: u64) -> Key {
    Key::new(format!("{:032}", number * 7_919 % KEYS)).expect("32 bytes are a key")
}

#[inline(never)]
fn measured_encode(entries: &[(Meta, Batch)]) -> Vec<(Meta, Bytes)> {
    let encode = |(meta, batch): &(Meta, Batch)| {
        let mut bytes = Vec::new();
        batch.encode(&mut bytes);
        (*meta, Bytes::from(bytes))
    };
    entries.iter().map(encode).collect()
}

#[inline(never)]
fn measured_decode(entries: &[(Meta, Bytes)]) -> Result<Vec<(Meta, Batch)>, Failure> {
    let decode = |(meta, bytes): &(Meta, Bytes)| Ok((*meta, Batch::decode(bytes)?));
    entries.iter().map(decode).collect()
}

/// Publishes a view after each entry, like a node.
#[inline(never)]
fn measured_apply(store: &mut Store, entries: &[(Meta, Batch)]) {
    let mut view = store.view();
    for (meta, batch) in entries {
        store.apply(*meta, batch);
        view = store.view();
    }
    drop(view);
}

/// Returns how many of these keys have their value.
#[inline(never)]
fn measured_read(view: &ReadView, keys: &[Key]) -> usize {
    let has_value = |key: &&Key| {
        let record = view.get(key.as_bytes());
        record.is_some_and(|record| record.stored().bytes().len() == VALUE_BYTES)
    };
    keys.iter().filter(has_value).count()
}

fn append() -> Result<(), Failure> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let directory = tempfile::tempdir()?;
    let options = LogOptions {
        host: Host::Task,
        ..LogOptions::new(1, 8 << 20)
    };
    let (mut store, mut handle) =
        runtime.block_on(async { log::open(directory.path(), options, Arc::new(OsDisk)) })?;
    let payload = Bytes::from(vec![7; 256]);
    let entry = |index| Entry {
        log_id: log_id(1, index),
        payload: Payload::Normal(EncodedBatch::new(payload.clone())),
    };
    let appends = (0..APPENDS)
        .map(|append| (append * APPENDED..(append + 1) * APPENDED).map(entry).collect())
        .collect();
    measured_append(&runtime, &mut store, appends)?;
    drop(store);
    runtime.block_on(handle.closed());
    Ok(())
}

/// Waits after each append until it is durable.
#[inline(never)]
fn measured_append(runtime: &Runtime, store: &mut LogStore, appends: Vec<Vec<Entry>>) -> Result<(), Failure> {
    runtime.block_on(async {
        for entries in appends {
            let (sender, durable) = oneshot::channel();
            let done = Box::new(move |result| {
                let _ = sender.send(result);
            });
            store.append_entries(entries, done).await?;
            durable.await??;
        }
        Ok(())
    })
}
