//! Formats and parses lines.
//!
//! ```text
//!   {"seq":7,"kind":"event","id":"9f..-7","time":"2026-..","operation":"put","key":"a",..,"hash":"c0.."}
//!    └ every line ────────────────────────────────────────┘ └ by kind ────────────────┘ └ every line ┘
//! ```
//!
//! Each line is written directly into one buffer. Whatever bytes a key or a name contains, the result is one
//! valid line (D-AUD-1). The contents of a request's line are in `body`, and the time of writing is decided
//! in `writer`.

use concord_auth::Place;

use super::body::Event;
use super::chain::{HASH_CHARS, Hash, Keys, NameHash, Seal};
use super::time::{Moment, Stamp};
use crate::limits::{AUDIT_BOUND_BYTES_MAX, AUDIT_NUMBER_MAX};
use concord_core::error::Detail;

/// The version of the format, as in the header of each file.
pub(super) const FORMAT: u64 = 1;

/// The usual size of a line without the data of its event.
const BYTES_EXPECTED: usize = 416;

/// The bytes in front of the hash of a line, and after it.
const BEFORE_HASH: &[u8] = b",\"hash\":\"";
const BEHIND_HASH: &[u8] = b"\"}";

/// The kind of a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// The first line of a file.
    Header,
    /// A request.
    Event,
    /// A note about lines that were lost.
    Lost,
    /// A note about rejected requests that did not get their own lines.
    Refused,
    /// A note about files that are about to be removed by the retention limits.
    Removed,
    /// A note that the node stopped in order.
    Closed,
}

impl Kind {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Header => "header",
            Self::Event => "event",
            Self::Lost => "lost",
            Self::Refused => "refused",
            Self::Removed => "removed",
            Self::Closed => "closed",
        }
    }
}

/// The end of the chain, with everything needed to continue it.
#[derive(Clone, Debug)]
pub(super) struct Chain {
    /// The unique, permanent name of this log.
    pub(super) log: String,
    pub(super) node: u64,
    pub(super) seal: Seal,
    /// The number of the last line. 0: there is none.
    pub(super) seq: u64,
    pub(super) head: Hash,
    pub(super) stamp: Stamp,
    /// The latest time in the current file.
    pub(super) latest: u64,
}

impl Chain {
    /// Appends a line to `out` and to the chain.
    pub(super) fn append(
        &mut self,
        out: &mut Vec<u8>,
        kind: Kind,
        micros: u64,
        body: impl FnOnce(&mut Fields<'_>),
    ) {
        self.latest = match kind {
            Kind::Header => micros,
            Kind::Event | Kind::Lost | Kind::Refused | Kind::Removed | Kind::Closed => {
                self.latest.max(micros)
            }
        };
        // A note begins no new file if the clock has just stepped back. So it keeps the order of this one.
        let micros = if kind == Kind::Event { micros } else { self.latest };
        let begin = out.len();
        self.seq += 1;
        let (digits, unused) = digits_of(self.seq);
        let digits = digits.get(unused..).unwrap_or_default();
        out.extend_from_slice(b"{\"seq\":");
        out.extend_from_slice(digits);
        out.extend_from_slice(b",\"kind\":\"");
        out.extend_from_slice(kind.name().as_bytes());
        out.extend_from_slice(b"\",\"id\":\"");
        out.extend_from_slice(self.log.as_bytes());
        out.push(b'-');
        out.extend_from_slice(digits);
        out.extend_from_slice(b"\",\"time\":\"");
        out.extend_from_slice(self.stamp.of(micros));
        out.push(b'"');
        body(&mut Fields { out, is_first: false });
        self.head = self.seal.hash(&self.head, out.get(begin..).unwrap_or_default());
        out.extend_from_slice(BEFORE_HASH);
        out.extend_from_slice(self.head.as_str().as_bytes());
        out.extend_from_slice(BEHIND_HASH);
        out.push(b'\n');
    }

    /// Appends the line of a request. `bytes` are the bytes that belong to `event`.
    pub(super) fn append_event(&mut self, out: &mut Vec<u8>, event: &Event, bytes: &[u8]) {
        out.reserve(bytes.len() + BYTES_EXPECTED);
        let node = self.node;
        self.append(out, Kind::Event, event.time(), |line| {
            event.write(bytes, node, line.out)
        });
    }
}

/// Returns the keyed hash of a key, for lines that hide keys.
pub(super) fn hidden(key: &[u8], keys: &Keys) -> Hash {
    let mut hash = NameHash::new(Some(keys));
    hash.update(key);
    hash.finish()
}

/// Writes the fields of a JSON object.
pub(super) struct Fields<'a> {
    out: &'a mut Vec<u8>,
    is_first: bool,
}

impl<'a> Fields<'a> {
    /// Continues an object that already has fields.
    pub(super) const fn more(out: &'a mut Vec<u8>) -> Self {
        let is_first = false;
        Self { out, is_first }
    }
}

impl Fields<'_> {
    // Inlined, because the names are constants: writing a name then takes a few moves and no call.
    #[inline]
    fn name(&mut self, name: &str) {
        let before: &[u8] = if self.is_first { b"\"" } else { b",\"" };
        self.is_first = false;
        self.out.extend_from_slice(before);
        // All names are constants of this crate and need no escaping.
        self.out.extend_from_slice(name.as_bytes());
        self.out.extend_from_slice(b"\":");
    }

    #[inline]
    pub(super) fn number(&mut self, name: &str, number: u64) {
        self.name(name);
        push_number(self.out, number);
    }

    /// Writes bytes as lower-case hexadecimal digits.
    pub(super) fn hex(&mut self, name: &str, bytes: &[u8]) {
        self.name(name);
        self.out.push(b'"');
        let start = self.out.len();
        self.out.resize(start + 2 * bytes.len(), 0);
        let digits = self.out.split_at_mut(start).1;
        const_hex::encode_to_slice(bytes, digits).expect("there are two digits for each byte");
        self.out.push(b'"');
    }

    pub(super) fn flag(&mut self, name: &str, flag: bool) {
        self.name(name);
        self.out.extend_from_slice(if flag { b"true" } else { b"false" });
    }

    #[inline]
    pub(super) fn text(&mut self, name: &str, text: &str) {
        self.name(name);
        push_text(self.out, text);
    }

    /// Writes a constant text, which needs no escaping.
    #[inline]
    pub(super) fn word(&mut self, name: &str, word: &str) {
        self.name(name);
        self.out.push(b'"');
        self.out.extend_from_slice(word.as_bytes());
        self.out.push(b'"');
    }

    /// Appends fields that are already formatted.
    #[inline]
    pub(super) fn written(&mut self, fields: &[u8]) {
        self.out.extend_from_slice(fields);
    }

    #[inline]
    pub(super) fn object(&mut self, name: &str, body: impl FnOnce(&mut Fields<'_>)) {
        self.name(name);
        self.nested(body);
    }

    pub(super) fn array<T>(&mut self, name: &str, items: &[T], mut item: impl FnMut(&mut Fields<'_>, &T)) {
        self.name(name);
        self.out.push(b'[');
        for (place, each) in items.iter().enumerate() {
            if place > 0 {
                self.out.push(b',');
            }
            self.nested(|line| item(line, each));
        }
        self.out.push(b']');
    }

    #[inline]
    fn nested(&mut self, body: impl FnOnce(&mut Fields<'_>)) {
        self.out.push(b'{');
        body(&mut Fields {
            out: self.out,
            is_first: true,
        });
        self.out.push(b'}');
    }

    /// Writes a key in plain text.
    pub(super) fn shown_key(&mut self, key: &[u8]) {
        self.place(Place::Key(key), None);
    }

    /// Writes a key or a range of keys. Writes nothing for other places.
    pub(crate) fn place(&mut self, place: Place<'_>, hide: Option<&Keys>) {
        match place {
            Place::Key(key) => self.bound(["key", "key_base64", "key_hash", "key_bytes"], key, hide),
            Place::Range(range) => self.object("range", |line| {
                line.bound(
                    ["start", "start_base64", "start_hash", "start_bytes"],
                    range.start(),
                    hide,
                );
                if let Some(end) = range.end() {
                    line.bound(["end", "end_base64", "end_hash", "end_bytes"], end, hide);
                }
            }),
            Place::Anywhere | Place::Cluster => {}
        }
    }

    pub(super) fn details(&mut self, name: &str, facts: &[(&'static str, Detail)]) {
        self.object(name, |line| line.facts(facts));
    }

    pub(super) fn facts(&mut self, facts: &[(&'static str, Detail)]) {
        for (name, detail) in facts {
            match detail {
                Detail::Number(number) => self.number(name, *number),
                Detail::Text(text) => self.text(name, text),
                _ => self.text(name, &detail.to_string()),
            }
        }
    }

    /// Writes a key or one end of a range. Callers choose the bytes, so a long one is truncated, and its
    /// full length is written under the last name.
    fn bound(&mut self, [plain, base64, hash, len]: [&str; 4], bound: &[u8], hide: Option<&Keys>) {
        let shown = match hide {
            Some(_) => bound,
            None => bound.get(..AUDIT_BOUND_BYTES_MAX).unwrap_or(bound),
        };
        self.key([plain, base64, hash], shown, hide);
        if shown.len() < bound.len() {
            self.number(len, u64::try_from(bound.len()).unwrap_or(u64::MAX));
        }
    }

    /// Writes a key under the first name if it is text, otherwise in Base64 under the second. If keys are
    /// hidden, writes its hash under the third.
    fn key(&mut self, [plain, base64, hash]: [&str; 3], key: &[u8], hide: Option<&Keys>) {
        use base64::Engine as _;
        if let Some(keys) = hide {
            return self.text(hash, hidden(key, keys).as_str());
        }
        match std::str::from_utf8(key) {
            Ok(text) => self.text(plain, text),
            Err(_) => self.text(base64, &base64::prelude::BASE64_STANDARD.encode(key)),
        }
    }
}

fn push_number(out: &mut Vec<u8>, number: u64) {
    let (digits, unused) = digits_of(number);
    out.extend_from_slice(digits.get(unused..).unwrap_or_default());
}

/// Returns the digits of a number at the end of an array, and the number of unused places in front of them.
fn digits_of(mut number: u64) -> ([u8; 20], usize) {
    let mut digits = [b'0'; 20];
    let mut unused = digits.len();
    for pair in digits.rchunks_exact_mut(2) {
        let low = u8::try_from(number % 100).unwrap_or_default();
        pair.copy_from_slice(&[b'0' + low / 10, b'0' + low % 10]);
        number /= 100;
        unused -= 2;
        if number == 0 {
            break;
        }
    }
    // A single zero stays.
    if digits.get(unused) == Some(&b'0') {
        unused += 1;
    }
    (digits, unused)
}

fn push_text(out: &mut Vec<u8>, text: &str) {
    // Checking all bytes without an early exit lets the processor handle many at once.
    let is_special = |byte: u8| byte < 0x20 || byte == b'"' || byte == b'\\' || byte == 0x7f;
    let is_plain = !text.bytes().fold(false, |found, byte| found | is_special(byte));
    if is_plain {
        out.reserve(text.len() + 2);
        out.push(b'"');
        out.extend_from_slice(text.as_bytes());
        out.push(b'"');
    } else if let Ok(quoted) = serde_json::to_vec(text) {
        out.extend_from_slice(&quoted);
    } else {
        // Text can always be written as JSON. If that failed, the line would still be valid.
        out.extend_from_slice(b"\"\"");
    }
}

/// The parts of a line that the chain needs. Nothing else is parsed, so that millions of lines can be checked
/// quickly.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sealed<'a> {
    /// The text of the line up to its hash.
    pub(super) body: &'a [u8],
    pub(super) hash: Hash,
    pub(super) seq: u64,
    pub(super) is_event: bool,
}

impl<'a> Sealed<'a> {
    /// Returns `None` if this is not a valid line.
    pub(super) fn parse(line: &'a [u8]) -> Option<Self> {
        let rest = line.strip_suffix(BEHIND_HASH)?;
        let (rest, hash) = rest.split_at_checked(rest.len().checked_sub(HASH_CHARS)?)?;
        let body = rest.strip_suffix(BEFORE_HASH)?;
        let after = body.strip_prefix(b"{\"seq\":")?;
        let end = after.iter().position(|byte| !byte.is_ascii_digit())?;
        let (digits, after) = after.split_at_checked(end)?;
        let seq = std::str::from_utf8(digits).ok()?.parse().ok()?;
        if seq > AUDIT_NUMBER_MAX {
            return None;
        }
        Some(Self {
            body,
            hash: Hash::parse(hash)?,
            seq,
            is_event: after.starts_with(b",\"kind\":\"event\","),
        })
    }
}

/// Returns the time in a line, as text.
pub(super) fn time_of(line: &str) -> Option<&str> {
    let (_, rest) = line.split_once("\"time\":\"")?;
    rest.split_once('"').map(|(time, _)| time)
}

/// The fields from which a search learns the period of a file, and which lines are missing.
#[derive(Clone, Copy, Debug)]
pub(super) struct Summary {
    pub(super) seq: u64,
    pub(super) hash: Hash,
    /// In microseconds since the Unix epoch.
    pub(super) time: u64,
    /// Whether the line stands for lines that were lost.
    pub(super) is_lost: bool,
    /// Whether the line is that of a request.
    pub(super) is_event: bool,
}

impl Summary {
    /// Returns `None` if this is not a valid line.
    pub(super) fn parse(line: &[u8]) -> Option<Self> {
        let sealed = Sealed::parse(line)?;
        let (_, fields) = std::str::from_utf8(sealed.body).ok()?.split_once(',')?;
        Some(Self {
            seq: sealed.seq,
            hash: sealed.hash,
            time: Moment::parse(time_of(fields)?)?.first,
            is_lost: fields.starts_with("\"kind\":\"lost\","),
            is_event: fields.starts_with("\"kind\":\"event\","),
        })
    }
}
