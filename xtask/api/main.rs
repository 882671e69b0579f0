//! Compares the public API with the listing of the last release. `cargo xtask api` runs it.
//!
//! ```text
//!   rustdoc's JSON of all crates ─▶ crates: the paths of each item ─▶ describe: its facts ─▶ listing: the comparison
//! ```

#![expect(
    clippy::indexing_slicing,
    reason = "the format of the JSON is checked, and a missing field reads as null"
)]

mod crates;
mod describe;
mod listing;

use std::fs;
use std::path::Path;
use std::process::ExitCode;

use crate::crates::{Crates, Scope};
use crate::listing::Listing;

type Failure = Box<dyn std::error::Error>;

fn main() -> ExitCode {
    match run(&std::env::args().skip(1).collect::<Vec<_>>()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            eprintln!("{failure}");
            ExitCode::FAILURE
        }
    }
}

fn run(arguments: &[String]) -> Result<(), Failure> {
    let [documents, file, flags @ ..] = arguments else {
        return Err("usage: api DIRECTORY_WITH_JSON LISTING [--release | --complete]".into());
    };
    let text = fs::read_to_string(file).map_err(|error| format!("cannot read {file}: {error}"))?;
    let released = Listing::parse(&text);
    let documents = Path::new(documents);
    let crates = Crates::read(documents)?;
    let current = describe::all(&crates, &released, Scope::All, documents)?;
    let breaks = current.breaks(&released);
    // An empty file has promised nothing: a release that may break programs starts with one.
    if !breaks.is_empty() && !text.is_empty() {
        let advice = "These changes can break programs: see docs/reference/compatibility.md.";
        return Err(format!("{}\n\n{advice}", breaks.join("\n")).into());
    }
    if flags.is_empty() {
        return Ok(());
    }
    let mut promised = describe::all(&crates, &released, Scope::Promised, documents)?;
    if flags.iter().any(|flag| flag == "--release") {
        promised.keep(released);
        return Ok(fs::write(file, promised.to_string())?);
    }
    let unlisted = promised.unlisted(&released);
    if flags == ["--complete"] && !unlisted.is_empty() {
        let advice = "The listing lacks these items or parts of them. Renew it: cargo xtask api --release";
        return Err(format!("{}\n\n{advice}", unlisted.join("\n")).into());
    }
    Ok(())
}

#[cfg(test)]
mod tests;
