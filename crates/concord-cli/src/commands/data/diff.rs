//! `concord diff`: prints the keys that differ between two revisions, clusters or files.
//!
//! A cluster is read at one revision. Keys are escaped and values are JSON, so a record is always one line.
//! A line has `-` for the old side or `+` for the new one, and then key, value and format, separated by tabs. `--keys-only`
//! marks a changed key with `~`. `--output json` has `change`, `key`, `old` and `new`. With `--format file`, `file`
//! prints the changed lines instead.

mod file;

use std::future::ready;
use std::path::{Path, PathBuf};

use concord_kv::Concord;
use concord_kv::undo::When;
use concord_remote::api::{Format, KeyBody, ValueBody};
use futures::{StreamExt as _, TryStreamExt as _};
use serde::Serialize;

use super::compare::{self, Entries, Entry, Pair, Pairs};
use super::lines::{Lines, Records, Selection};
use super::prefix::check_no_pattern;
use super::rate::Retry;
use super::rights;
use crate::args::{ClientArgs, DiffArgs, InputArgs, InputFormat, TlsArgs};
use crate::commands::files::context;
use crate::commands::options;
use crate::error::CliError;
use crate::escape::shown;
use crate::input::name_of;
use crate::output::Out;
use crate::output::records::bytes_text;
use crate::session::{self, Session};

/// One side of a comparison.
#[derive(Debug, PartialEq)]
enum Side<'a> {
    File(PathBuf),
    Cluster {
        /// The name of a context, or a URL. `None`: the cluster of the command.
        name: Option<&'a str>,
        revision: Option<u64>,
        at: Option<When>,
    },
}

/// `concord diff`. `client` has the options of the session.
pub(crate) async fn diff(
    session: &mut Session,
    args: &DiffArgs,
    client: &ClientArgs,
) -> Result<(), CliError> {
    if args.old == "-" && args.new == "-" {
        return Err(CliError::Usage("only one side can be standard input".to_owned()));
    }
    let (old, new) = (Side::parse(&args.old)?, Side::parse(&args.new)?);
    let (old_db, new_db) = (old.handle(&session.db, client)?, new.handle(&session.db, client)?);
    let of_old = Selection::new(args.prefix.as_deref(), args.to_prefix.as_deref());
    let of_new = Selection::new(Some(&of_old.to), None);
    let plain = InputArgs::default();
    // An export can be compared with a file that needs --format.
    let input_of = |side: &Side<'_>, other: &Side<'_>| match other {
        Side::File(_) if has_whole_files(args) && other.is_named_as_export() => &args.read,
        Side::File(_) if side.is_named_as_export() => &plain,
        Side::File(_) | Side::Cluster { .. } => &args.read,
    };
    let old_input = input_of(&old, &new);
    let new_input = input_of(&new, &old);
    let old = old.entries(&old_db, of_old, old_input, args).await?;
    let new = new.entries(&new_db, of_new, new_input, args).await?;
    let mut pairs = Pairs::new(old, new);
    match print_all(&mut session.out, &mut pairs, args).await {
        Ok(0) if pairs.has_keys() => Ok(()),
        Ok(0) => {
            check_no_pattern(args.prefix.as_deref().unwrap_or_default())?;
            check_no_pattern(args.to_prefix.as_deref().unwrap_or_default())
        }
        // Only differences are printed, so there was one.
        Ok(_) | Err(CliError::ReaderGone) => Err(CliError::Exited(1)),
        Err(error) => Err(error),
    }
}

fn has_whole_files(args: &DiffArgs) -> bool {
    args.read.format == Some(InputFormat::File)
}

impl<'a> Side<'a> {
    fn is_named_as_export(&self) -> bool {
        matches!(self, Self::File(path) if path.extension().is_some_and(|end| end == "jsonl"))
    }

    fn parse(text: &'a str) -> Result<Self, CliError> {
        let is_url = |text: &str| text.starts_with("http://") || text.starts_with("https://");
        let (name, point) = match text.rsplit_once('@') {
            // The `@` of seconds since 1970 belongs to the time.
            Some(("", _)) => (None, text),
            Some((name, _)) if name.ends_with('@') => (name.strip_suffix('@'), text.split_at(name.len()).1),
            Some((name, point)) if is_url(name) || !name.contains('/') => (Some(name), point),
            None if is_url(text) => (Some(text), "now"),
            Some(_) | None => (None, text),
        };
        let cluster = |revision, at| Self::Cluster { name, revision, at };
        let cluster = match (point, point.parse()) {
            ("now", _) => Ok(cluster(None, None)),
            (_, Ok(revision)) => Ok(cluster(Some(revision), None)),
            (_, Err(_)) => point.parse::<When>().map(|at| cluster(None, Some(at))),
        };
        let is_file = text == "-" || Path::new(text).exists();
        match (cluster, is_file) {
            (Ok(cluster), false) => Ok(cluster),
            (Err(_), true) => Ok(Self::File(text.into())),
            (Ok(_), true) => Err(CliError::Usage(format!(
                "`{text}` names a state of a cluster and also a file: write ./{text} for the file, or change the directory"
            ))),
            (Err(error), false) if point.starts_with(|c: char| c.is_ascii_digit()) => Err(CliError::Usage(
                format!("`{text}` is neither a file nor a revision, and as a time: {error}"),
            )),
            (Err(_), false) => Err(CliError::Usage(format!(
                "there is no file `{text}`. A side is a file, `now`, a revision, a time such as 10m, or CONTEXT@now; a \
                 prefix needs --prefix"
            ))),
        }
    }

    /// Returns the handle for this side. Another cluster does not get the credentials of the command's cluster.
    fn handle(&self, own: &Concord, client: &ClientArgs) -> Result<Concord, CliError> {
        let Self::Cluster { name: Some(name), .. } = self else {
            return Ok(own.clone());
        };
        let mut other = ClientArgs {
            endpoints: vec![(*name).to_owned()],
            tls: TlsArgs::default(),
            token_file: None,
            login: Box::default(),
            ..client.clone()
        };
        if name.starts_with("https://") {
            other.tls.ca_cert.clone_from(&client.tls.ca_cert);
        } else if !name.starts_with("http://") {
            context::fill(&mut other, Some(name), |_| false, |_| false)?;
        }
        session::other_cluster(&other)
    }

    async fn entries<'d>(
        self,
        db: &'d Concord,
        keys: Selection,
        input: &InputArgs,
        args: &DiffArgs,
    ) -> Result<Entries<'d>, CliError> {
        let all = match self {
            Self::File(path) => entries_of_file(&path, keys, input)?,
            Self::Cluster { revision, at, .. } => {
                let prefix = rights::readable(db, &keys.from, args.partial).await?;
                let retry = Retry::per_request(db);
                let revision = retry.send(|| options::revision_at(db, revision, at)).await?;
                let scan = compare::paged_for(db.scan().prefix(&prefix), &args.read);
                compare::of_scan(retry.pages(scan, revision), keys)
            }
        };
        let with_leases = args.with_leases;
        Ok(all
            .try_filter(move |entry| ready(with_leases || entry.lease.is_none()))
            .boxed_local())
    }
}

/// Reads the selected records of a file.
fn entries_of_file(path: &Path, keys: Selection, input: &InputArgs) -> Result<Entries<'static>, CliError> {
    let name = name_of(path);
    let in_file = |error| CliError::Stopped {
        error: Box::new(error),
        hint: format!("in {name}"),
    };
    let prefix = keys.from.clone();
    let mut lines = Lines::of(keys);
    let (records, _) = Records::open(path, input, 1).map_err(in_file)?;
    let is_export = records.is_json();
    let (records, gap) = compare::of_file(records, &mut lines, |_| Ok(())).map_err(in_file)?;
    // An export may lack a prefix, but the names in a file of settings usually have none at all.
    if !is_export && lines.left_out() > 0 && records.bounds().is_none() {
        return Err(CliError::Usage(format!(
            "no key in {name} has the prefix `{prefix}`. To compare its keys with those under that prefix, run `concord diff \
             now FILE --prefix PREFIX --to-prefix ''`"
        )));
    }
    lines.note_expired();
    if let Some(gap) = gap {
        crate::output::note(&format!("{name} is incomplete: {gap}"));
    }
    Ok(records.sorted())
}

/// Prints the differences, and returns their number.
async fn print_all(out: &mut Out, pairs: &mut Pairs<'_>, args: &DiffArgs) -> Result<u64, CliError> {
    let keys_only = args.keys_only;
    let (mut added, mut changed, mut removed) = (0_u64, 0_u64, 0_u64);
    while let Some(pair) = pairs.take().await? {
        let (count, change, mark, key, old, new) = match &pair {
            Pair::Both(old, new) if old.is_like(new) => continue,
            Pair::Both(old, new) => (&mut changed, "changed", '~', &new.key, Some(old), Some(new)),
            Pair::Old(old) => (&mut removed, "removed", '-', &old.key, Some(old), None),
            Pair::New(new) => (&mut added, "added", '+', &new.key, None, Some(new)),
        };
        *count += 1;
        if out.is_json() {
            let [old, new] = [old, new].map(|entry| entry.filter(|_| !keys_only).map(Content::new));
            out.large_json(&Difference {
                change,
                key: KeyBody::new(key),
                new,
                old,
            })?;
            out.bytes(b"\n")?;
        } else if keys_only {
            out.line(format!("{mark} {}", shown(&bytes_text(key))))?;
        } else if has_whole_files(args) {
            file::print(out, old, new)?;
        } else {
            old.map(|old| print_line(out, '-', old)).transpose()?;
            new.map(|new| print_line(out, '+', new)).transpose()?;
        }
    }
    let count = added + changed + removed;
    if count > 0 && !out.is_json() {
        out.hint(&format!("{added} added, {changed} changed, {removed} removed"))?;
    }
    out.flush().map(|()| count)
}

/// Prints the mark and the key, the value as JSON, and what else is compared. Tabs separate these three.
fn print_line(out: &mut Out, mark: char, entry: &Entry) -> Result<(), CliError> {
    out.bytes(format!("{mark} {}\t", shown(&bytes_text(&entry.key))).as_bytes())?;
    out.large_json(&ValueBody::new(&entry.value))?;
    out.line(format!("\t{}", format_and_lifetime(entry)))
}

fn format_and_lifetime(entry: &Entry) -> String {
    let lifetime = match (entry.lease, entry.expires) {
        (Some(lease), _) => format!(", lease {lease}"),
        (None, true) => ", expires".to_owned(),
        (None, false) => String::new(),
    };
    format!("{}{lifetime}", entry.value.format().name())
}

/// The fields are in alphabetical order, as in every answer.
#[derive(Serialize)]
struct Difference<'a> {
    change: &'static str,
    #[serde(flatten)]
    key: KeyBody<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    new: Option<Content<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    old: Option<Content<'a>>,
}

#[derive(Serialize)]
struct Content<'a> {
    expires: bool,
    format: Format,
    #[serde(skip_serializing_if = "Option::is_none")]
    lease: Option<u64>,
    value: ValueBody<'a>,
}

impl<'a> Content<'a> {
    fn new(entry: &'a Entry) -> Self {
        Self {
            value: ValueBody::new(&entry.value),
            format: entry.value.format().into(),
            expires: entry.expires,
            lease: entry.lease,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_side_is_a_state_of_a_cluster_or_a_file() {
        let cluster = |name, revision, at| Side::Cluster { name, revision, at };
        for (text, side) in [
            ("now", cluster(None, None, None)),
            ("113", cluster(None, Some(113), None)),
            ("prod@10m", cluster(Some("prod"), None, "10m".parse().ok())),
            ("http://b:4000", cluster(Some("http://b:4000"), None, None)),
            ("https://b/db@7", cluster(Some("https://b/db"), Some(7), None)),
            ("-", Side::File("-".into())),
            ("./Cargo.toml", Side::File("./Cargo.toml".into())),
        ] {
            assert_eq!(Side::parse(text).unwrap(), side);
        }
        for (text, part) in [
            ("app/", "needs --prefix"),
            ("2026-11-22", "as a time"),
            ("a/b@7", "no file"),
        ] {
            let error = Side::parse(text).unwrap_err().to_string();
            assert!(error.contains(part), "{error}");
        }
    }
}
