//! Finds out who wrote a revision.
//!
//! A request that changes nothing is answered with the current revision too. So a line with the revision is only a
//! candidate, and an author is named only if no other caller can have written the revision.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::path::Path;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use concord_core::view::Author;
use concord_core::{CommandKind, Key, NodeId, Revision, Timestamp};
use serde_json::Value;

use crate::body::OK;
use crate::files;
use crate::time::Moment;

/// Concurrent requests are recorded out of order. A line is searched this far before and after its expected place.
const WINDOW_BYTES: u64 = 256 << 10;
/// The bytes that one step of the bisection reads.
const PROBE_BYTES: u64 = 32 << 10;
/// The maximum number of lines that a log returns for one revision.
const CANDIDATES_MAX: usize = 4;
/// How far the clock of a node may be ahead of the cluster's.
const SKEW_MICROS: u64 = 2_000_000;

/// The requests that can change keys.
const WRITES: [CommandKind; 11] = {
    use CommandKind::*;
    [
        Put,
        Delete,
        Touch,
        Increment,
        PutMany,
        DeleteMany,
        TouchMany,
        Txn,
        DeleteWhere,
        LeaseRevoke,
        Undo,
    ]
};

/// Returns the first lines of successful writes that were answered with these revisions. Revisions increase along
/// the log, so it is searched by bisection.
pub(super) fn lines(dir: &Path, revisions: &[u64]) -> io::Result<Vec<String>> {
    let mut found: BTreeMap<u64, Vec<String>> = revisions.iter().map(|it| (*it, Vec::new())).collect();
    let wanted: Vec<u64> = found.keys().copied().collect();
    for path in files::list(dir)?.values() {
        let file = match File::open(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            opened => opened?,
        };
        let (len, mut read_upto) = (file.metadata()?.len(), 0);
        let bounds =
            |from| Ok::<_, io::Error>(revisions_in(&read(&file, from, WINDOW_BYTES)?).collect::<Vec<_>>());
        let (head, tail) = (bounds(0)?, bounds(len.saturating_sub(WINDOW_BYTES))?);
        let span = head.into_iter().min().unwrap_or(0)..=tail.into_iter().max().unwrap_or(u64::MAX);
        for revision in wanted.iter().filter(|revision| span.contains(revision)) {
            let place = bisect(&file, len, *revision)?;
            let (from, upto) = (
                place.saturating_sub(WINDOW_BYTES).max(read_upto),
                place + WINDOW_BYTES,
            );
            let text = read(&file, from, upto.saturating_sub(from))?;
            let whole = text
                .rfind('\n')
                .map_or("", |end| text.get(..=end).unwrap_or_default());
            read_upto = from + whole.len() as u64;
            for line in whole.lines() {
                let lines = revisions_in(line)
                    .next()
                    .and_then(|revision| found.get_mut(&revision));
                if let Some(lines) =
                    lines.filter(|lines| lines.len() < CANDIDATES_MAX && Line::parse(line).is_some())
                {
                    lines.push(line.to_owned());
                }
            }
        }
    }
    Ok(found.into_values().flatten().collect())
}

/// Reads a part of a file. A character that is cut at its beginning or end keeps its length.
fn read(mut file: &File, from: u64, len: u64) -> io::Result<String> {
    let mut bytes = Vec::new();
    file.seek(SeekFrom::Start(from))?;
    file.take(len).read_to_end(&mut bytes)?;
    let chunks = bytes.utf8_chunks();
    Ok(chunks
        .map(|chunk| chunk.valid().to_owned() + &"?".repeat(chunk.invalid().len()))
        .collect())
}

/// Returns the revisions of the lines in a text. A caller cannot forge one, because quotes in strings are escaped.
fn revisions_in(text: &str) -> impl Iterator<Item = u64> {
    let rests = text.split(",\"revision\":").skip(1);
    rests.filter_map(|rest| rest.split_once(',')?.0.parse().ok())
}

/// Returns an offset near the first line with this revision or a later one.
fn bisect(file: &File, len: u64, revision: u64) -> io::Result<u64> {
    let (mut low, mut high) = (0, len);
    while high - low > PROBE_BYTES {
        let middle = low.midpoint(high);
        // Refused requests have no revision. A probe that finds only such lines moves on, at most to `high`.
        let mut probes = (0..)
            .map(|step| middle + step * PROBE_BYTES)
            .take_while(|from| *from < high);
        let probe = |from| {
            read(file, from, PROBE_BYTES)
                .map(|text| revisions_in(&text).max())
                .transpose()
        };
        match probes.find_map(probe).transpose()? {
            Some(found) if found < revision => low = middle,
            Some(_) | None => high = middle,
        }
    }
    Ok(high)
}

/// The line of a successful write.
#[derive(Debug)]
struct Line {
    fields: Value,
    /// When the request began and ended, in microseconds since the Unix epoch.
    began: u64,
    ended: u64,
}

impl Line {
    fn parse(text: &str) -> Option<Self> {
        let fields: Value = serde_json::from_str(text).ok()?;
        let (operation, result) = (fields.get("operation")?, fields.get("result")?);
        let ended = Moment::parse(fields.get("time")?.as_str()?)?.first;
        let began = ended.saturating_sub(fields.get("took_us")?.as_u64()?);
        let is_write = result == OK && WRITES.iter().any(|kind| operation == kind.name());
        is_write.then_some(Self { fields, began, ended })
    }

    /// Returns whether the request can have written a key, as far as the line shows its keys.
    fn can_have_written(&self, key: &[u8]) -> bool {
        let Some(keys) = self.fields.get("keys") else {
            return covers(&self.fields, key);
        };
        let first = keys
            .get("first")
            .and_then(Value::as_array)
            .map_or(&[][..], Vec::as_slice);
        keys.get("count").and_then(Value::as_u64) != Some(first.len() as u64)
            || first.iter().any(|place| covers(place, key))
    }

    fn author(&self) -> Option<Author> {
        let text = |pointer| {
            self.fields
                .pointer(pointer)
                .and_then(Value::as_str)
                .map(str::to_owned)
        };
        let name = ["/principal/name", "/principal/id", "/principal/kind"]
            .into_iter()
            .find_map(text)?;
        let node = NodeId::new(self.fields.get("node")?.as_u64()?);
        let time = Timestamp::new(self.ended / 1_000);
        let guest = || Some(format!("uid:{}", self.fields.pointer("/guest/user")?.as_u64()?));
        Some(Author::new(
            name,
            text("/operation")?,
            text("/source").or_else(guest),
            node,
            time,
        ))
    }
}

/// Returns whether a key or a range of a line can include a key. One that is hashed or cut can include any.
fn covers(place: &Value, key: &[u8]) -> bool {
    let bytes = |object: &Value, name: &str| {
        let text = |name: &str| object.get(name).and_then(Value::as_str);
        let encoded = || BASE64_STANDARD.decode(text(&format!("{name}_base64"))?).ok();
        let is_whole = object.get(format!("{name}_bytes")).is_none();
        text(name)
            .map(Vec::from)
            .or_else(encoded)
            .filter(|it| is_whole && !it.is_empty())
    };
    match place.get("range") {
        Some(range) => {
            bytes(range, "start").is_none_or(|start| *start <= *key)
                && bytes(range, "end").is_none_or(|end| *key < *end)
        }
        None => bytes(place, "key").is_none_or(|found| found == key),
    }
}

/// The lines of writes from the logs of all nodes, by revision.
#[derive(Debug, Default)]
pub struct Authors(BTreeMap<u64, Vec<Line>>);

impl Authors {
    /// Reads the result of a query with [`Filter::revisions`](crate::Filter::revisions).
    pub fn new(lines: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        let mut all = Self::default();
        for line in lines.into_iter().filter_map(|text| Line::parse(text.as_ref())) {
            if let Some(revision) = line.fields.get("revision").and_then(Value::as_u64) {
                all.0.entry(revision).or_default().push(line);
            }
        }
        all
    }

    /// Returns who wrote `key` at `revision`, which has this time if it is known.
    pub fn of(&self, revision: Revision, key: &Key, time: Option<Timestamp>) -> Option<Author> {
        let lines = self.0.get(&revision.get())?.iter();
        let latest = time.map_or(u64::MAX, |time| {
            time.get().saturating_mul(1_000).saturating_add(SKEW_MICROS)
        });
        let lines = lines.filter(|line| line.began <= latest && line.can_have_written(key.as_bytes()));
        // A request that began after another one was answered with the revision has not written it.
        let first = lines.clone().min_by_key(|line| line.ended)?;
        let mut rivals = lines.filter(|line| line.began <= first.ended);
        let is_certain = rivals.all(|line| {
            let is_equal = |pointer| line.fields.pointer(pointer) == first.fields.pointer(pointer);
            is_equal("/principal") && is_equal("/guest/user")
        });
        first.author().filter(|_| is_certain)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A request that ends at this millisecond and takes half of one.
    fn line(ms: u64, operation: &str, key: &str, name: &str, revision: u64) -> String {
        let time = crate::time::text(ms * 1_000);
        format!(
            "{{\"time\":\"{time}\",\"operation\":\"{operation}\",\"key\":\"{key}\",\"result\":\"ok\",\
             \"principal\":{{\"name\":\"{name}\"}},\"node\":1,\"revision\":{revision},\"took_us\":500}}\n"
        )
    }

    #[test]
    fn a_long_log_names_the_writer_and_not_those_who_changed_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let mut text = String::new();
        for revision in 1..=4_000 {
            text += &line(revision * 10, "delete", "other é", "bystander", revision);
            text += &line(
                revision * 10,
                "delete",
                "k",
                &format!("writer {revision}"),
                revision,
            );
            text += &line(revision * 10 + 1, "get", "k", "reader", revision);
            text += &line(revision * 10 + 2, "delete", "k", "latecomer", revision);
        }
        text += &(line(50_000, "put", "k", "one", 4_001) + &line(50_000, "txn", "k", "another", 4_001));
        std::fs::write(dir.path().join("audit-0000000001.jsonl"), text).unwrap();
        let asked = [1, 1_234, 1_235, 4_000, 4_001, 5_000];
        let authors = Authors::new(lines(dir.path(), &asked).unwrap());
        let key = Key::new("k").unwrap();
        let name = |revision| authors.of(Revision::new(revision), &key, None).map(|it| it.name);
        let expected = ["writer 1", "writer 1234", "writer 1235", "writer 4000", "", ""];
        assert_eq!(asked.map(|revision| name(revision).unwrap_or_default()), expected);
        assert_eq!(
            authors.of(Revision::new(4_000), &key, Some(Timestamp::new(1))),
            None
        );
    }
}
