//! Verifies an audit log: every line must follow from the line before it.
//!
//! [`Verifier`] checks lines and reads no files. What it can and cannot detect is described in
//! `docs/operations/audit.md`, and the reasons are in `docs/adr/0019-audit-hash-chain.md`.

use serde::{Deserialize, Serialize};

use super::chain::{Hash, Keys, Seal};
use super::files::HeaderLine;
use super::line::{FORMAT, Kind, Sealed};
use crate::limits::AUDIT_FINDINGS_MAX;

/// The finding for a file that is sealed with an unknown secret.
pub const UNKNOWN_SECRET: &str = "lines are sealed with a secret that was not given";

/// A line that an operator recorded elsewhere, by its number and hash.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditHead {
    /// The number of the line.
    pub seq: u64,
    /// The hash of the line, 64 hexadecimal digits.
    pub hash: String,
}

/// A problem at one place in a log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct AuditFinding {
    /// The number of the file, as in its name. 0: the problem concerns the whole log.
    pub file: u64,
    /// The line in the file, from 1. 0: the problem concerns the whole file.
    pub line: u64,
    /// The description of the problem.
    pub problem: String,
}

/// The result of verifying a log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct AuditReport {
    /// Whether the log is intact: there are no findings.
    pub intact: bool,
    /// The number of files.
    pub files: u64,
    /// The number of lines of every kind.
    pub lines: u64,
    /// The number of lines about requests.
    pub events: u64,
    /// The number of the first line that still exists.
    pub first_seq: u64,
    /// The number of the last line. Record it elsewhere together with its hash, to detect a truncated log
    /// later.
    pub last_seq: u64,
    /// The hash of the last line.
    pub last_hash: String,
    /// The number of lines that the node reports as lost.
    pub lost: u64,
    /// The number of files that the node reports as removed by the retention limits.
    pub files_removed: u64,
    /// The number of bytes after the last line. They belong to a line that is being written, or that was
    /// interrupted when the node was killed.
    pub torn_bytes: u64,
    /// Whether all lines are sealed with a secret.
    pub keyed: bool,
    /// The first hundred problems.
    pub findings: Vec<AuditFinding>,
    /// The total number of problems.
    pub findings_total: u64,
}

/// A line about the log itself.
#[derive(Deserialize)]
#[serde(tag = "kind", rename_all = "lowercase")]
enum Note {
    Lost {
        count: u64,
    },
    Removed {
        upto_file: u64,
        end_hash: String,
    },
    #[serde(other)]
    Other,
}

/// Verifies the lines of a log in their order.
#[derive(Debug)]
pub(crate) struct Verifier {
    keys: Vec<Keys>,
    expected: Vec<AuditHead>,
    report: AuditReport,
    /// The seal of the current file. `None` if its secret was not given.
    seal: Option<Seal>,
    log: Option<String>,
    file: u64,
    line: u64,
    /// The number and hash of the previous line. `None` before the first line.
    last: Option<(u64, Hash)>,
    /// The number of bytes after the last line of the previous file. The next header must mention them.
    torn: u64,
    /// The file number and hash that the first existing file refers to as its predecessor.
    begins_behind: Option<(u64, Hash)>,
    /// The newest line about removed files.
    removed: Option<(u64, Hash)>,
}

impl Verifier {
    /// Creates a verifier. `keys` belong to the secrets with which lines may be sealed. `expected` contains
    /// lines that must exist.
    pub(crate) fn new(keys: Vec<Keys>, mut expected: Vec<AuditHead>) -> Self {
        expected.sort_by_key(|head| std::cmp::Reverse(head.seq));
        Self {
            keys,
            expected,
            report: AuditReport {
                keyed: true,
                ..AuditReport::default()
            },
            seal: None,
            log: None,
            file: 0,
            line: 0,
            last: None,
            torn: 0,
            begins_behind: None,
            removed: None,
        }
    }

    fn find(&mut self, problem: impl Into<String>) {
        self.find_at(self.file, self.line, problem);
    }

    fn find_at(&mut self, file: u64, line: u64, problem: impl Into<String>) {
        self.report.findings_total += 1;
        if self.report.findings.len() < AUDIT_FINDINGS_MAX {
            self.report.findings.push(AuditFinding {
                file,
                line,
                problem: problem.into(),
            });
        }
    }

    /// Starts the file with this number.
    pub(crate) fn begin_file(&mut self, number: u64) {
        if self.report.files > 0 && self.line == 0 {
            self.find("has no lines");
        }
        if self.report.files > 0 && number != self.file + 1 {
            let (first, last) = (self.file + 1, number.saturating_sub(1));
            self.find_at(number, 0, format!("files {first} to {last} are missing"));
        }
        self.report.files += 1;
        self.file = number;
        self.line = 0;
    }

    /// Checks the next line of the file, given without its line feed.
    pub(crate) fn line(&mut self, line: &[u8]) {
        self.line += 1;
        self.report.lines += 1;
        let sealed = Sealed::parse(line);
        if self.line == 1 {
            self.header(line);
        }
        let Some(sealed) = sealed else {
            return self.find("is not a line of an audit log");
        };
        let previous = match self.last {
            Some((seq, hash)) => {
                if sealed.seq != seq.wrapping_add(1) {
                    self.find(out_of_order(seq, sealed.seq));
                }
                hash
            }
            None => {
                self.report.first_seq = sealed.seq;
                self.begins_behind.map_or(Hash::NONE, |(_, hash)| hash)
            }
        };
        match &self.seal {
            Some(seal) if seal.hash(&previous, sealed.body) != sealed.hash => {
                self.find("was changed, or does not follow the previous line");
            }
            Some(_) | None => {}
        }
        // Continue with the hash that the line states, so that one edit causes one finding.
        self.last = Some((sealed.seq, sealed.hash));
        self.expect(&sealed);
        if sealed.is_event {
            self.report.events += 1;
        } else {
            self.note(line);
        }
    }

    /// Ends the file. `torn_bytes` is the number of bytes after its last line feed.
    pub(crate) const fn end_file(&mut self, torn_bytes: u64) {
        self.torn = torn_bytes;
    }

    fn header(&mut self, line: &[u8]) {
        let torn = std::mem::take(&mut self.torn);
        let header = serde_json::from_slice::<HeaderLine>(line);
        let Some(header) = header.ok().filter(|header| header.kind == Kind::Header.name()) else {
            return self.find("the file does not begin with a header");
        };
        if header.format != FORMAT {
            self.find(format!("this release does not support format {}", header.format));
        }
        if header.file != self.file {
            self.find(format!("the header belongs to file {}", header.file));
        }
        let log = self.log.get_or_insert_with(|| header.log.clone());
        if *log != header.log {
            self.find(format!("the file belongs to another log, {:.40}", header.log));
        }
        if torn > 0 {
            // A node cuts off an unfinished line after a crash and records this in the next header.
            self.find_at(self.file - 1, 0, format!("{torn} bytes follow the last line"));
        }
        self.choose_seal(&header);
        match (Hash::parse(header.previous.as_bytes()), self.last) {
            (None, _) => self.find("the header does not contain the hash of the previous line"),
            (Some(previous), None) => self.begins_behind = Some((self.file, previous)),
            (Some(previous), Some((_, hash))) if previous != hash => {
                self.find("the header does not follow the end of the previous file");
            }
            (Some(_), Some(_)) => {}
        }
    }

    fn choose_seal(&mut self, header: &HeaderLine) {
        self.report.keyed &= header.seal != Seal::Plain.name();
        self.seal = match header.seal.as_str() {
            "sha256" if self.keys.is_empty() => Some(Seal::Plain),
            "sha256" => {
                // Otherwise an attacker could rewrite the log and claim that it was never sealed.
                self.find("lines are not sealed with a secret, although one was given to verify them");
                Some(Seal::Plain)
            }
            "hmac-sha256" => {
                let keys = self.keys.iter().find(|keys| keys.id() == header.key_id).cloned();
                if keys.is_none() {
                    self.find(format!("{UNKNOWN_SECRET} (key {:.16})", header.key_id));
                }
                keys.map(|keys| Seal::Keyed(Box::new(keys)))
            }
            other => {
                self.find(format!("this release does not support seal `{other:.20}`"));
                None
            }
        };
    }

    fn expect(&mut self, sealed: &Sealed<'_>) {
        while let Some(head) = self.expected.last().filter(|head| head.seq <= sealed.seq) {
            let (seq, is_same) = (head.seq, head.hash == sealed.hash.as_str());
            self.expected.pop();
            if seq == sealed.seq && !is_same {
                self.find(format!("line {seq} differs from the recorded line"));
            } else if seq < sealed.seq && seq >= self.report.first_seq {
                self.find(format!("the recorded line {seq} is missing"));
            }
        }
    }

    fn note(&mut self, line: &[u8]) {
        match serde_json::from_slice(line) {
            Ok(Note::Lost { count }) => self.report.lost = self.report.lost.saturating_add(count),
            Ok(Note::Removed { upto_file, end_hash }) => {
                self.report.files_removed = self.report.files_removed.max(upto_file);
                self.removed = Hash::parse(end_hash.as_bytes()).map(|hash| (upto_file, hash));
            }
            Ok(Note::Other) | Err(_) => {}
        }
    }

    /// Ends the check and returns the report. `head` is the recorded end of the log from `head.json`.
    pub(crate) fn finish(mut self, head: HeadFile) -> AuditReport {
        // A power failure can leave the newest file without its header, but never all files.
        if self.report.files > 0 && self.report.lines == 0 {
            self.find("has no lines");
        }
        self.line = 0;
        if let Some((first, hash)) = self.begins_behind {
            let removed = self.removed.filter(|(upto, _)| upto.saturating_add(1) >= first);
            match removed {
                _ if first == 1 => {
                    if hash != Hash::NONE {
                        self.find_at(1, 1, "the first file follows an earlier line");
                    }
                }
                None => self.find_at(
                    first,
                    0,
                    "earlier files are missing, and no line reports their removal",
                ),
                Some((upto, end)) if upto.saturating_add(1) == first && end != hash => {
                    self.find_at(first, 1, "the file does not follow the removed files");
                }
                Some(_) => {}
            }
        }
        match head {
            HeadFile::Missing => {
                self.find_at(
                    0,
                    0,
                    "head.json is missing or unreadable: the end may have been cut off",
                );
            }
            HeadFile::Of(log) if self.log.as_ref().is_some_and(|own| *own != log) => {
                self.find_at(0, 0, "head.json belongs to another log");
            }
            HeadFile::Unasked | HeadFile::Of(_) => {}
        }
        let missing: Vec<u64> = self.expected.iter().map(|head| head.seq).collect();
        for seq in missing {
            self.find_at(
                0,
                0,
                format!("the recorded line {seq} is missing: the end was cut off"),
            );
        }
        self.report.torn_bytes = self.torn;
        if let Some((seq, hash)) = self.last {
            self.report.last_seq = seq;
            self.report.last_hash = hash.to_string();
        }
        self.report.keyed &= self.report.lines > 0;
        self.report.intact = self.report.findings_total == 0;
        self.report
    }
}

fn out_of_order(before: u64, seq: u64) -> String {
    if seq > before + 1 {
        format!("lines {} to {} are missing before it", before + 1, seq - 1)
    } else {
        format!("line {seq} follows line {before}")
    }
}

/// The state of `head.json`. The line that it names is among the expected lines.
#[derive(Clone, Debug)]
pub(crate) enum HeadFile {
    /// Not checked, because a copy of the log has no such file.
    Unasked,
    /// The file is missing.
    Missing,
    /// The file belongs to the log with this name.
    Of(String),
}
