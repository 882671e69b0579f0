//! `concord doctor`: explains the contents of a data directory and verifies them.

use std::sync::Arc;
use std::{fs, io};

use concord_core::Store;
use concord_core::plural::counted;
use concord_raft::offline::{self, Examination, LogFacts, Loss, Severity, examine_with_keys};
use concord_raft::os::OsDisk;
use serde_json::{Value, json};

use crate::args::{DoctorArgs, Output};
use crate::commands::cluster::backup::keys;
use crate::error::CliError;
use crate::output::Out;

/// The exit code for warnings. Damage has the exit code for storage errors.
const WARNED: u8 = 1;
const DAMAGED: u8 = 10;

/// `concord doctor DIR`
pub(crate) fn run(args: &DoctorArgs) -> Result<(), CliError> {
    // A directory that cannot be read may be intact, so this is no damage.
    fs::read_dir(&args.data_dir).map_err(|error| {
        let code = match error.kind() == io::ErrorKind::NotFound {
            true => "not_found",
            false => "storage_failed",
        };
        let message = format!("cannot read the directory {}: {error}", args.data_dir.display());
        CliError::Request { code, message }
    })?;
    let found = examine_with_keys(&args.data_dir, Arc::new(OsDisk), keys::of(&args.keys, None)?);
    // The findings name the damage even if the rest of the directory cannot be read.
    let loss = (found.severity() == Some(Severity::Damage))
        .then(|| offline::loss::<Store>(&args.data_dir, Arc::new(OsDisk)).ok())
        .flatten();
    let mut out = Out::new(args.local.output);
    if args.local.output == Output::Json {
        out.json(&as_json(&found, loss.as_ref()))?;
    } else {
        print(&mut out, &found, loss.as_ref())?;
    }
    out.flush()?;
    match found.severity() {
        None | Some(Severity::Note) => Ok(()),
        Some(Severity::Warning) => Err(CliError::Exited(WARNED)),
        Some(Severity::Damage) => Err(CliError::Exited(DAMAGED)),
    }
}

fn print(out: &mut Out, found: &Examination, loss: Option<&Loss>) -> Result<(), CliError> {
    if let Some(identity) = found.identity {
        let cluster = identity.cluster_id.map(|id| format!("{id:032x}"));
        out.facts([
            ("node", identity.node_id.to_string()),
            ("store", format!("{:032x}", identity.store_id)),
            ("cluster", cluster.unwrap_or_else(|| "none yet".to_owned())),
        ])?;
    }
    for snapshot in &found.snapshots {
        let (name, bytes) = (snapshot.file.display(), snapshot.file_bytes);
        out.line(format!(
            "{:<18} {name}: up to {}, {bytes} bytes, intact",
            "snapshot",
            position(snapshot.last)
        ))?;
        for (node, address) in &snapshot.members {
            out.line(format!("{:<18} {node} at {address}", "member then"))?;
        }
    }
    if let Some(log) = &found.log {
        print_log(out, log)?;
    }
    for (file, header) in &found.backups {
        out.line(format!(
            "{:<18} {}: revision {}, intact",
            "backup",
            file.display(),
            header.revision
        ))?;
    }
    for finding in &found.findings {
        let offset = finding
            .offset
            .map_or_else(String::new, |offset| format!(" at byte {offset}"));
        let file = finding.file.display();
        out.line(format!(
            "{:<18} {file}{offset}: {}",
            name(finding.severity),
            finding.what
        ))?;
    }
    if let Some(loss) = loss {
        crate::commands::files::loss::print(out, loss)?;
    }
    let verdict = match found.severity() {
        None | Some(Severity::Note) => "no damage found",
        Some(Severity::Warning) if found.identity.is_none() => {
            "no node of Concord was examined: see the warnings"
        }
        Some(Severity::Warning) => "no damage found, but there are warnings",
        Some(Severity::Damage) => "found damage, or files that cannot be read; nothing was changed",
    };
    out.line(verdict)
}

fn print_log(out: &mut Out, log: &LogFacts) -> Result<(), CliError> {
    let vote = log.vote.map_or_else(
        || "none".to_owned(),
        |(term, node, committed)| {
            let kind = if committed { "leader known" } else { "candidate" };
            format!("term {term} for node {node} ({kind})")
        },
    );
    out.facts([
        ("vote", vote),
        ("purged up to", position(log.purged)),
        ("known committed", position(log.committed)),
        ("last entry", position(log.last)),
        (
            "entries",
            format!("{} with {}", log.entries, counted(log.requests, "request")),
        ),
    ])?;
    for segment in &log.segments {
        let (name, bytes) = (segment.file.display(), segment.file_bytes);
        out.line(format!(
            "{:<18} {name}: {} of {bytes} bytes written",
            "segment", segment.written_bytes
        ))?;
    }
    Ok(())
}

/// Formats the index and term of a log entry.
fn position(at: Option<(u64, u64)>) -> String {
    at.map_or_else(
        || "none".to_owned(),
        |(term, index)| format!("{index} (term {term})"),
    )
}

const fn name(severity: Severity) -> &'static str {
    match severity {
        Severity::Note => "note",
        Severity::Warning => "warning",
        Severity::Damage => "damage",
    }
}

fn as_json(found: &Examination, loss: Option<&Loss>) -> Value {
    let position = |at: Option<(u64, u64)>| at.map(|(term, index)| json!({ "term": term, "index": index }));
    let identity = found.identity.map(|identity| {
        json!({
            "node_id": identity.node_id.get(),
            "store_id": format!("{:032x}", identity.store_id),
            "cluster_id": identity.cluster_id.map(|id| format!("{id:032x}")),
        })
    });
    let log = found.log.as_ref().map(|log| {
        let segments = log.segments.iter();
        json!({
            "vote": log.vote.map(|(term, node, committed)| {
                json!({ "term": term, "node_id": node, "committed": committed })
            }),
            "purged": position(log.purged),
            "committed": position(log.committed),
            "last": position(log.last),
            "entries": log.entries,
            "requests": log.requests,
            "segments": segments.map(|segment| json!({
                "file": segment.file.to_string_lossy(),
                "file_bytes": segment.file_bytes,
                "written_bytes": segment.written_bytes,
            })).collect::<Vec<_>>(),
        })
    });
    let snapshots = found.snapshots.iter().map(|snapshot| {
        let members = snapshot.members.iter();
        json!({
            "file": snapshot.file.to_string_lossy(),
            "file_bytes": snapshot.file_bytes,
            "cluster_id": format!("{:032x}", snapshot.cluster_id),
            "last": position(snapshot.last),
            "members": members
                .map(|(node, address)| json!({ "node_id": node, "address": address }))
                .collect::<Vec<_>>(),
        })
    });
    let backups = found
        .backups
        .iter()
        .map(|(file, header)| json!({ "file": file.to_string_lossy(), "revision": header.revision.get() }));
    let findings = found.findings.iter().map(|finding| {
        json!({
            "severity": name(finding.severity),
            "file": finding.file.to_string_lossy(),
            "offset": finding.offset,
            "what": finding.what,
        })
    });
    json!({
        "identity": identity,
        "log": log,
        "snapshots": snapshots.collect::<Vec<_>>(),
        "backups": backups.collect::<Vec<_>>(),
        "findings": findings.collect::<Vec<_>>(),
        "loss": loss.map(crate::commands::files::loss::as_json),
    })
}
