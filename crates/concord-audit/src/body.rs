//! The contents of a request's line.
//!
//! ```text
//!   begin:  target (one raw key, or text) | principal, if its kind is not enough | facts  ─┐ copied into
//!   finish: Event { operation, result, revision, took, .. }, and the origin of the request  ─┘ the queue
//!   writer: {"seq":..,"kind":"event","id":..,"time":.., then all of this as text, then the hash
//! ```
//!
//! The writer thread formats the text of one line after another. Formatting it in the thread of each request
//! was measured to be slower, because that thread does other work before and after. The data is copied and
//! not moved: freeing memory in another thread costs more than the copy.

use std::cell::RefCell;
use std::net::IpAddr;

use concord_auth::Principal;
use concord_core::ids::Revision;

use super::chain::Keys;
use super::event::{Audited, Facts, put_refused, put_target};
use super::line::Fields;
use super::origin::Origin;
use concord_core::error::ErrorKind;

/// The result of a successful request.
pub(super) const OK: &str = "ok";

/// The usual size of a request's data. Most requests need less.
const BYTES_EXPECTED: usize = 64;

/// The size of the constant text and the numbers in a line.
const TEXT_EXPECTED: usize = 192;

/// The maximum number of buffers that each thread keeps for further lines, and their maximum size.
const SPARE_MAX: usize = 256;
const SPARE_BYTES_MAX: usize = 1_024;

thread_local! {
    /// Half of all lines are finished by another thread than the one that began them. Returning their memory
    /// to the first thread would cost more than writing to it.
    static SPARE: RefCell<Vec<Vec<u8>>> = const { RefCell::new(Vec::new()) };
}

/// The data of a request before it is answered.
#[derive(Debug)]
pub(super) struct Body {
    bytes: Vec<u8>,
    parts: Parts,
}

/// The data that is known when the request is answered.
#[derive(Debug)]
pub(super) struct Answered<'a> {
    /// The time of the answer by this node's clock, in microseconds since the Unix epoch.
    pub(super) time: u64,
    /// [`OK`], or the name of the error.
    pub(super) result: &'static str,
    pub(super) revision: Option<Revision>,
    pub(super) took_micros: u64,
    /// `None` if the request came from within this process.
    pub(super) origin: Option<&'a Origin>,
}

/// The lengths of the parts in the byte buffer, in their order. The origin of the request follows as text
/// after the last part.
#[derive(Clone, Copy, Debug)]
struct Parts {
    operation: &'static str,
    /// The kind of the principal, if that is enough. `None`: the buffer contains the principal as text.
    who: Option<&'static str>,
    /// Whether the buffer contains the target as one raw key. Otherwise it contains text.
    is_key: bool,
    about_bytes: usize,
    who_bytes: usize,
    facts_bytes: usize,
    /// The part of the request that was not allowed. Only written if the request was denied.
    refused_bytes: usize,
}

/// An answered request, without its bytes.
#[derive(Debug)]
pub(super) struct Event {
    parts: Parts,
    time: u64,
    result: &'static str,
    revision: Option<Revision>,
    took_micros: u64,
    source: Option<IpAddr>,
}

impl Body {
    /// Collects the data of a request. `principal` is `None` for an unauthenticated caller.
    pub(super) fn of(request: &impl Audited, principal: Option<&Principal>, hide: Option<&Keys>) -> Self {
        let about = |bytes: &mut Vec<u8>| put_target(bytes, request, hide);
        let mut body = Self::new(request.action().name(), about, principal, &request.facts());
        if let Some(principal) = principal {
            let before = body.bytes.len();
            put_refused(&mut body.bytes, request, principal, hide);
            body.parts.refused_bytes = body.bytes.len() - before;
        }
        body
    }

    /// Collects the data of an operation. `about` appends the target and returns whether it is one raw key.
    pub(super) fn new(
        operation: &'static str,
        about: impl FnOnce(&mut Vec<u8>) -> bool,
        principal: Option<&Principal>,
        facts: &Facts,
    ) -> Self {
        let spare = SPARE.try_with(|spare| spare.borrow_mut().pop()).ok().flatten();
        let mut bytes = spare.unwrap_or_else(|| Vec::with_capacity(BYTES_EXPECTED));
        let is_key = about(&mut bytes);
        let about_end = bytes.len();
        let who = kind_alone(principal);
        if who.is_none() {
            write_principal(&mut Fields::more(&mut bytes), principal);
        }
        let who_end = bytes.len();
        if !facts.is_empty() {
            Fields::more(&mut bytes).details("metadata", facts);
        }
        let parts = Parts {
            operation,
            who,
            is_key,
            about_bytes: about_end,
            who_bytes: who_end - about_end,
            facts_bytes: bytes.len() - who_end,
            refused_bytes: 0,
        };
        Self { bytes, parts }
    }

    /// Adds facts about a request that was allowed.
    pub(super) fn add_facts(&mut self, facts: &Facts) {
        if facts.is_empty() {
            return;
        }
        let start = self.parts.about_bytes + self.parts.who_bytes;
        if self.parts.facts_bytes == 0 {
            self.bytes.truncate(start);
            Fields::more(&mut self.bytes).details("metadata", facts);
        } else {
            // Continues the object before its closing brace.
            self.bytes.truncate(start + self.parts.facts_bytes - 1);
            Fields::more(&mut self.bytes).facts(facts);
            self.bytes.push(b'}');
        }
        (self.parts.facts_bytes, self.parts.refused_bytes) = (self.bytes.len() - start, 0);
    }

    /// Adds the answer. Returns the event and its bytes for the queue.
    pub(super) fn answered(&mut self, answered: &Answered<'_>) -> (Event, &[u8]) {
        if let Some(origin) = answered.origin {
            write_origin(&mut Fields::more(&mut self.bytes), origin);
        }
        let event = Event {
            parts: self.parts,
            time: answered.time,
            result: answered.result,
            revision: answered.revision,
            took_micros: answered.took_micros,
            source: answered.origin.and_then(|origin| origin.source),
        };
        (event, &self.bytes)
    }
}

impl Event {
    /// Returns the time of the answer, in microseconds since the Unix epoch.
    pub(super) const fn time(&self) -> u64 {
        self.time
    }

    /// Returns the same event at another time.
    pub(super) const fn at(&self, time: u64) -> Self {
        Self { time, ..*self }
    }

    /// Appends the contents to a line of this node. `bytes` are the bytes that belong to the event.
    pub(super) fn write(&self, bytes: &[u8], node: u64, out: &mut Vec<u8>) {
        out.reserve(bytes.len() + TEXT_EXPECTED);
        let parts = &self.parts;
        let (about, rest) = bytes.split_at_checked(parts.about_bytes).unwrap_or_default();
        let (who, rest) = rest.split_at_checked(parts.who_bytes).unwrap_or_default();
        let (facts, rest) = rest.split_at_checked(parts.facts_bytes).unwrap_or_default();
        let (refused, origin) = rest.split_at_checked(parts.refused_bytes).unwrap_or_default();
        let mut line = Fields::more(out);
        line.word("operation", parts.operation);
        if parts.is_key {
            line.shown_key(about);
        } else {
            line.written(about);
        }
        line.word("result", self.result);
        if self.result == ErrorKind::Forbidden.code() {
            line.written(refused);
        }
        match parts.who {
            Some(kind) => line.object("principal", |line| line.word("kind", kind)),
            None => line.written(who),
        }
        line.number("node", node);
        if let Some(revision) = self.revision {
            line.number("revision", revision.get());
        }
        line.number("took_us", self.took_micros);
        if let Some(source) = self.source {
            line.text("source", &source.to_string());
        }
        line.written(origin);
        line.written(facts);
    }
}

impl Drop for Body {
    fn drop(&mut self) {
        let mut bytes = std::mem::take(&mut self.bytes);
        if bytes.capacity() > SPARE_BYTES_MAX {
            return;
        }
        bytes.clear();
        // The thread-local memory may already be gone when the thread ends. The buffer is then freed.
        let _ = SPARE.try_with(|spare| {
            let mut spare = spare.borrow_mut();
            if spare.len() < SPARE_MAX {
                spare.push(bytes);
            }
        });
    }
}

/// Returns the kind of the principal if it describes the principal completely. `None` if there is more to
/// write.
fn kind_alone(principal: Option<&Principal>) -> Option<&'static str> {
    let Some(principal) = principal else {
        return Some("unknown");
    };
    let is_anybody =
        principal.token_id().is_none() && principal.name().is_none() && principal.tenant().is_none();
    is_anybody.then(|| principal.kind())
}

fn write_principal(line: &mut Fields<'_>, principal: Option<&Principal>) {
    let Some(principal) = principal else { return };
    line.object("principal", |line| {
        line.word("kind", principal.kind());
        if let Some(id) = principal.token_id() {
            line.hex("id", id.as_bytes());
        }
        if let Some(name) = principal.name() {
            line.text("name", name);
        }
    });
    if let Some(tenant) = principal.tenant() {
        // The id of a tenant is always valid text.
        line.text("tenant", &String::from_utf8_lossy(tenant));
    }
}

/// Writes the origin of the request except for its address.
fn write_origin(line: &mut Fields<'_>, origin: &Origin) {
    if let Some(trace) = origin.trace {
        line.hex("trace_id", &trace.trace_id().to_be_bytes());
        line.hex("span_id", &trace.span_id().to_be_bytes());
    }
    if let Some(id) = &origin.request_id {
        line.text("request_id", id);
    }
    if let Some((user, process)) = origin.guest {
        line.object("guest", |line| {
            line.number("user", user.into());
            if let Some(process) = process {
                line.number("process", process.into());
            }
        });
    }
}
