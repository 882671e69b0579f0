//! The thread that writes lines.
//!
//! ```text
//!   queue ─▶ backlog ─▶ lines in memory ─▶ file ─▶ fsync ─▶ head.json
//!              │            └ one write for all lines that arrived together
//!              └ keeps items until their lines are in the file, so a failing disk only delays them
//! ```
//!
//! After a failed write, the file is cut back to its last complete line. After a failed fsync, the file is
//! left as it is and the chain continues in the next file, because the result of a repeated fsync cannot be
//! trusted.
//!
//! Lines leave the backlog only if their file is still in the directory after the write. If another program has taken
//! the file away, they are written again in a new one.
//!
//! A new file begins with each day, and when the clock steps back. Searches rely on both (`period`).

use std::fs;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use super::disk::{Appender, Disk};
use super::files::{self, Head};
use super::line::{Chain, FORMAT, Kind};
use super::presence::{DataDir, DirLock, Finished, Identity};
use super::queue::{Backlog, Item, Waiter};
use super::read_scope::ReadScope;
use super::recover::Opening;
use super::status::Shared;
use super::{retention, time};
use crate::config::{AuditConfig, AuditSync};
use crate::limits::{
    AUDIT_CURRENT_CHECK_INTERVAL, AUDIT_DISORDER_MICROS, AUDIT_FINISHED_CHECK_INTERVAL, AUDIT_HEAD_INTERVAL,
    AUDIT_LINGER, AUDIT_RETENTION_INTERVAL, AUDIT_RETRY, AUDIT_WRITE_BYTES,
};

/// The current file.
struct Current {
    number: u64,
    file: Box<dyn Appender>,
    identity: Identity,
    len: u64,
    /// The length at which the file is full. The open watches at its start do not count, because they could fill it.
    full_len: u64,
    day: u64,
}

impl Current {
    /// Returns whether a line of this time may follow the end of the chain in this file.
    fn accepts(&self, time: u64, chain: &Chain) -> bool {
        time::day(time) <= self.day && time.saturating_add(AUDIT_DISORDER_MICROS) >= chain.latest
    }
}

/// The state of the writer thread.
pub(super) struct Writer {
    pub(super) shared: Arc<Shared>,
    pub(super) config: AuditConfig,
    pub(super) dir: PathBuf,
    pub(super) disk: Box<dyn Disk>,
    pub(super) chain: Chain,
    /// The reason for opening the next file, for its header.
    pub(super) opening: Opening,
    pub(super) next_file: u64,
    current: Option<Current>,
    backlog: Backlog,
    /// The waiters of lines that are in the file and not synced.
    waiting: Vec<Waiter>,
    buffer: Vec<u8>,
    is_dirty: bool,
    synced_at: Instant,
    /// The last line that is on disk, and the line that the head file names.
    durable: Option<Head>,
    head_seq: Option<u64>,
    head_written_at: Instant,
    retained_at: Instant,
    finished: Finished,
    finished_checked_at: Instant,
    lock: DirLock,
    data_dir: Option<DataDir>,
}

/// The initial state of a writer.
pub(super) struct Begin {
    pub(super) shared: Arc<Shared>,
    pub(super) config: AuditConfig,
    pub(super) dir: PathBuf,
    pub(super) disk: Box<dyn Disk>,
    pub(super) chain: Chain,
    pub(super) opening: Opening,
    pub(super) next_file: u64,
    pub(super) lock: DirLock,
    /// `None` if the log is outside of it.
    pub(super) data_dir: Option<DataDir>,
}

impl Writer {
    /// Opens the first file.
    pub(super) fn begin(begin: Begin) -> io::Result<Self> {
        let now = Instant::now();
        let mut writer = Self {
            finished: Finished::found_in(&begin.dir)?,
            finished_checked_at: now,
            shared: begin.shared,
            config: begin.config,
            dir: begin.dir,
            disk: begin.disk,
            chain: begin.chain,
            opening: begin.opening,
            next_file: begin.next_file,
            current: None,
            backlog: Backlog::default(),
            waiting: Vec::new(),
            buffer: Vec::new(),
            is_dirty: false,
            synced_at: now,
            durable: None,
            head_seq: None,
            head_written_at: now,
            retained_at: now,
            lock: begin.lock,
            data_dir: begin.data_dir,
        };
        match writer.open_first_file() {
            Ok(()) => writer.retain(now_micros()),
            // A node must start on a full disk, so that data can be deleted. The writer tries again, as it does while
            // it runs.
            Err(error) if is_full(&error) => writer.fail(&error),
            Err(error) => return Err(error),
        }
        Ok(writer)
    }

    fn open_first_file(&mut self) -> io::Result<()> {
        self.open_file(now_micros())?;
        self.sync()?;
        self.write_head()
    }

    /// Writes until the queue is closed and all its items are in the file.
    pub(super) fn run(mut self) {
        loop {
            let linger = match self.config.sync {
                AuditSync::Async => AUDIT_LINGER,
                AuditSync::Batch | AuditSync::Strict => Duration::ZERO,
            };
            let patience = self.patience();
            let mut is_closed = self.shared.queue.take(patience, linger, &mut self.backlog);
            while let Err(error) = self.round(is_closed) {
                self.fail(&error);
                if is_closed {
                    tracing::error!(
                        lines = self.backlog.items.len(),
                        "lost audit lines: they could not be written before the node stopped"
                    );
                    return;
                }
                is_closed = self.shared.queue.pause(AUDIT_RETRY);
                if is_closed {
                    // The last attempt includes the items that arrived since the first failure.
                    let (patience, linger) = (Duration::ZERO, Duration::ZERO);
                    self.shared.queue.take(patience, linger, &mut self.backlog);
                }
            }
            self.shared.recovered();
            if is_closed {
                return;
            }
        }
    }

    fn patience(&self) -> Duration {
        if self.shared.is_failing() {
            AUDIT_RETRY
        } else if self.is_dirty {
            let until_sync = self.config.sync_interval.saturating_sub(self.synced_at.elapsed());
            until_sync.min(AUDIT_CURRENT_CHECK_INTERVAL)
        } else if self.durable.as_ref().map(|head| head.seq) != self.head_seq {
            AUDIT_HEAD_INTERVAL.saturating_sub(self.head_written_at.elapsed())
        } else {
            AUDIT_CURRENT_CHECK_INTERVAL
        }
    }

    /// Does everything that is due now.
    fn round(&mut self, is_last: bool) -> io::Result<()> {
        self.check_data_dir()?;
        // A failure ends only with a write that succeeds, even if no line waits.
        let is_probe = self.shared.take_probe() || self.shared.is_failing();
        self.write_backlog()?;
        if is_last {
            self.close()?;
        }
        let is_due = match self.config.sync {
            AuditSync::Async => self.synced_at.elapsed() >= self.config.sync_interval,
            AuditSync::Batch | AuditSync::Strict => true,
        };
        if self.is_dirty && (is_due || is_last || is_probe) {
            self.sync()?;
        }
        if is_probe || self.finished_checked_at.elapsed() >= AUDIT_FINISHED_CHECK_INTERVAL {
            self.check_finished();
        }
        if is_probe {
            self.lock.renew(&self.dir)?;
            self.head_seq = None;
            self.write_head()?;
        }
        for waiter in self.waiting.drain(..) {
            // The receiver may have stopped waiting.
            let _ = waiter.send(true);
        }
        if is_last || self.head_written_at.elapsed() >= AUDIT_HEAD_INTERVAL {
            self.write_head()?;
        }
        if self.retained_at.elapsed() >= AUDIT_RETENTION_INTERVAL {
            self.retain(now_micros());
        }
        Ok(())
    }

    /// Keeps the writer from the files of another store. It continues when its own directory is back.
    fn check_data_dir(&self) -> io::Result<()> {
        self.data_dir.as_ref().map_or(Ok(()), DataDir::check)
    }

    /// Writes the backlog in as few calls as possible, and removes the written items.
    fn write_backlog(&mut self) -> io::Result<()> {
        let mut is_repeated = false;
        loop {
            let now = self
                .backlog
                .items
                .iter()
                .find_map(time_of)
                .unwrap_or_else(now_micros);
            self.turn_over(now)?;
            let Some(current) = &mut self.current else {
                return Err(io::Error::other("no file is open"));
            };
            let room = current.full_len.saturating_sub(current.len);
            let before = self.chain.clone();
            let mut staged = 0;
            let mut unwritten = self.backlog.bytes.get(self.backlog.written..).unwrap_or_default();
            self.buffer.clear();
            for item in &self.backlog.items {
                let bytes = self.buffer.len();
                if staged > 0 && (bytes >= AUDIT_WRITE_BYTES || bytes as u64 >= room) {
                    break;
                }
                if time_of(item).is_some_and(|time| !current.accepts(time, &self.chain)) {
                    break;
                }
                match item {
                    Item::Event { event, bytes, .. } => {
                        let (own, rest) = unwritten.split_at_checked(*bytes).unwrap_or_default();
                        self.chain.append_event(&mut self.buffer, event, own);
                        unwritten = rest;
                    }
                    Item::Lost { count, since } => {
                        append_lost(&mut self.chain, &mut self.buffer, *count, *since)
                    }
                    Item::Refused {
                        refusal,
                        count,
                        since,
                    } => append_refused(&mut self.chain, &mut self.buffer, refusal.name(), *count, *since),
                    Item::Barrier(_) => {}
                }
                staged += 1;
            }
            if let Err(error) = current.file.append(&self.buffer) {
                self.chain = before;
                self.take_back();
                return Err(error);
            }
            current.len += self.buffer.len() as u64;
            self.is_dirty |= !self.buffer.is_empty();
            self.shared
                .wrote(self.chain.seq, self.chain.head, current.number, self.buffer.len());
            if !self.buffer.is_empty() && self.abandon_lost_file()? {
                if std::mem::replace(&mut is_repeated, true) {
                    return Err(io::Error::other(
                        "another program keeps removing or changing the files",
                    ));
                }
                continue;
            }
            self.waiting.extend(self.backlog.drain(staged));
            if self.backlog.items.is_empty() {
                return Ok(());
            }
        }
    }

    /// Removes the partial data of a failed write. If that fails too, the next line opens a new file.
    fn take_back(&mut self) {
        if let Some(current) = &mut self.current
            && current.file.truncate(current.len).is_err()
        {
            self.abandon("write_failed");
        }
    }

    fn abandon(&mut self, cause: &'static str) {
        if let Some(current) = self.current.take() {
            self.finished.add(current.number, current.len);
        }
        self.opening = Opening {
            cause,
            ..Opening::default()
        };
    }

    /// Stops using the current file if the directory no longer has it as it was written. Returns whether it did.
    fn abandon_lost_file(&mut self) -> io::Result<bool> {
        let Some(current) = &self.current else {
            return Ok(false);
        };
        let path = files::path_of(&self.dir, current.number);
        if current.identity.len_at(&path)? == Some(current.len) {
            return Ok(false);
        }
        tracing::error!(
            file = %path.display(), "another program has removed or changed the audit file; beginning a new one"
        );
        let damage = format!("another program removed or changed file {}", current.number);
        // The file may only have been moved.
        self.sync()?;
        self.abandon("file_lost");
        self.opening.damage = Some(damage);
        self.check_finished();
        Ok(true)
    }

    fn check_finished(&mut self) {
        self.finished_checked_at = Instant::now();
        self.shared
            .set_missing(&self.dir, self.finished.missing_in(&self.dir));
    }

    /// Opens the next file if the current one is lost or full, or does not accept a line of this time.
    fn turn_over(&mut self, now: u64) -> io::Result<()> {
        self.abandon_lost_file()?;
        if let Some(current) = &self.current {
            if current.accepts(now, &self.chain) && current.len < current.full_len {
                return Ok(());
            }
            self.sync()?;
            self.abandon("rotation");
        }
        self.open_file(now)?;
        // With a later time in this note, the new file might not accept the line for which it was opened.
        self.retain(now);
        Ok(())
    }

    fn open_file(&mut self, now: u64) -> io::Result<()> {
        self.check_data_dir()?;
        self.lock.renew(&self.dir)?;
        let number = self.next_file;
        let mut file = self
            .disk
            .create(&files::path_of(&self.dir, number))
            .inspect_err(|error| {
                // Skip a name that is already taken.
                if error.kind() == io::ErrorKind::AlreadyExists {
                    self.next_file += 1;
                }
            })?;
        self.next_file = number + 1;
        let identity = Identity::of(&files::path_of(&self.dir, number))?;
        let mut chain = self.chain.clone();
        self.buffer.clear();
        let opening = &self.opening;
        let (log, node) = (chain.log.clone(), chain.node);
        let (seal, key_id) = (chain.seal.name(), chain.seal.key_id().to_owned());
        let previous = chain.head;
        let patterns = self.config.log_reads_of.iter().map(String::as_str);
        let log_reads = ReadScope::new(self.config.log_reads, patterns).header_field();
        chain.append(&mut self.buffer, Kind::Header, now, |line| {
            line.number("format", FORMAT);
            line.text("log", &log);
            line.number("file", number);
            line.number("node", node);
            line.text("version", env!("CARGO_PKG_VERSION"));
            line.flag("ordered", true);
            line.written(log_reads.as_bytes());
            line.text("seal", seal);
            if !key_id.is_empty() {
                line.text("key_id", &key_id);
            }
            line.text("previous", previous.as_str());
            opening.write(line);
        });
        let header_bytes = self.buffer.len();
        for (event, bytes) in self.shared.watches.lock().values() {
            chain.append_event(&mut self.buffer, &event.at(now), bytes);
        }
        let watches_bytes = (self.buffer.len() - header_bytes) as u64;
        if let Err(error) = file.append(&self.buffer) {
            // Remove the partial file, so that the next attempt can use its name.
            if fs::remove_file(files::path_of(&self.dir, number)).is_ok() {
                self.next_file = number;
            }
            return Err(error);
        }
        self.chain = chain;
        self.shared
            .wrote(self.chain.seq, self.chain.head, number, self.buffer.len());
        self.is_dirty = true;
        self.current = Some(Current {
            number,
            file,
            identity,
            len: self.buffer.len() as u64,
            full_len: self.config.rotate_bytes.saturating_add(watches_bytes),
            day: time::day(now),
        });
        Ok(())
    }

    fn sync(&mut self) -> io::Result<()> {
        self.synced_at = Instant::now();
        let Some(current) = &mut self.current else {
            return Ok(());
        };
        if let Err(error) = current.file.sync() {
            self.abandon("sync_failed");
            return Err(error);
        }
        self.is_dirty = false;
        self.durable = Some(Head {
            file: current.number,
            seq: self.chain.seq,
            hash: self.chain.head,
        });
        Ok(())
    }

    fn write_head(&mut self) -> io::Result<()> {
        self.head_written_at = Instant::now();
        let Some(head) = self
            .durable
            .as_ref()
            .filter(|head| Some(head.seq) != self.head_seq)
        else {
            return Ok(());
        };
        self.check_data_dir()?;
        files::write_head(&self.dir, &self.chain.log, head)?;
        self.head_seq = Some(head.seq);
        Ok(())
    }

    fn close(&mut self) -> io::Result<()> {
        let Some(current) = &mut self.current else {
            return Ok(());
        };
        self.buffer.clear();
        let mut chain = self.chain.clone();
        chain.append(&mut self.buffer, Kind::Closed, now_micros(), |_| {});
        if let Err(error) = current.file.append(&self.buffer) {
            self.take_back();
            return Err(error);
        }
        current.len += self.buffer.len() as u64;
        self.chain = chain;
        self.shared
            .wrote(self.chain.seq, self.chain.head, current.number, self.buffer.len());
        self.is_dirty = true;
        Ok(())
    }

    fn fail(&mut self, error: &io::Error) {
        self.shared.failed(&self.dir, error);
        for waiter in self.waiting.drain(..) {
            let _ = waiter.send(false);
        }
        // The lines stay in the backlog until they can be written, but their requests no longer wait.
        for item in &mut self.backlog.items {
            if let Item::Event { waiter, .. } = item
                && let Some(waiter) = waiter.take()
            {
                let _ = waiter.send(false);
            }
        }
        self.backlog
            .items
            .retain(|item| !matches!(item, Item::Barrier(_)));
    }

    /// Removes files that exceed the retention limits, after a line about them with this time is on disk.
    fn retain(&mut self, time: u64) {
        self.retained_at = Instant::now();
        if let Err(error) = self.try_retain(time) {
            tracing::warn!(%error, "cannot remove old audit files");
        }
    }

    fn try_retain(&mut self, time: u64) -> io::Result<()> {
        let shared = Arc::clone(&self.shared);
        // A reader is checking all files and would miss the removed ones. Try again next time.
        let Some(_guard) = shared.begin_retention() else {
            return Ok(());
        };
        let limits = retention::Limits {
            days: self.config.retention_days,
            bytes: self.config.retention_bytes,
        };
        let Some(surplus) = retention::surplus(&self.dir, limits, now_micros())? else {
            return Ok(());
        };
        let Some(current) = &mut self.current else {
            return Ok(());
        };
        let mut chain = self.chain.clone();
        self.buffer.clear();
        chain.append(&mut self.buffer, Kind::Removed, time, |line| {
            line.number("from_file", surplus.first);
            line.number("upto_file", surplus.last);
            line.text("end_hash", surplus.end_hash.as_str());
            line.text("reason", surplus.reason);
        });
        if let Err(error) = current.file.append(&self.buffer) {
            self.take_back();
            return Err(error);
        }
        current.len += self.buffer.len() as u64;
        self.chain = chain;
        self.shared
            .wrote(self.chain.seq, self.chain.head, current.number, self.buffer.len());
        self.is_dirty = true;
        self.sync()?;
        self.finished.forget_upto(surplus.last);
        for path in &surplus.paths {
            fs::remove_file(path)?;
        }
        tracing::info!(
            from_file = surplus.first,
            upto_file = surplus.last,
            reason = surplus.reason,
            "removed old audit files"
        );
        Ok(())
    }
}

fn is_full(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
    )
}

fn time_of(item: &Item) -> Option<u64> {
    match item {
        Item::Event { event, .. } => Some(event.time()),
        Item::Lost { .. } | Item::Refused { .. } | Item::Barrier(_) => None,
    }
}

fn append_lost(chain: &mut Chain, buffer: &mut Vec<u8>, count: u64, since: u64) {
    tracing::error!(
        lines = count,
        "lost audit lines: they arrived faster than they could be written"
    );
    chain.append(buffer, Kind::Lost, now_micros(), |line| {
        line.number("count", count);
        line.text("since", &time::text(since));
    });
}

fn append_refused(chain: &mut Chain, buffer: &mut Vec<u8>, result: &str, count: u64, since: u64) {
    chain.append(buffer, Kind::Refused, now_micros(), |line| {
        line.text("result", result);
        line.number("count", count);
        line.text("since", &time::text(since));
    });
}

/// Returns the time of this node's clock.
pub(super) fn now_micros() -> u64 {
    let since = SystemTime::now()
        .duration_since(SystemTime::UNIX_EPOCH)
        .unwrap_or_default();
    u64::try_from(since.as_micros()).unwrap_or(u64::MAX)
}
