//! Profile-guided optimization: the compiler places and inlines code by what a run under load has used.
//!
//! ```text
//!   build with counters ──> load ──> llvm-profdata ──> build for these counts
//! ```
//!
//! Concord runs through little of much code, so it mostly waits for the processor's caches. A guided program uses less
//! processor time for a request. A simulated run takes half of the time.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::{Failure, shell};

/// The file with the counts of all processes.
const MERGED: &str = "load.profdata";

/// Measures a program under load, and returns the flags with which the compiler uses the counts. `load` gets flags, builds
/// the program with them, and runs it.
pub(crate) fn flags(
    directory: &Path,
    load: impl FnOnce(&str) -> Result<(), Failure>,
) -> Result<String, Failure> {
    let merge = llvm_profdata()?;
    let counts = directory.join("counts");
    shell::remove(&counts)?;
    load(&with(&format!("-Cprofile-generate={}", counts.display())))?;
    let merged = directory.join(MERGED);
    let counted =
        fs::read_dir(&counts).map_err(|error| format!("cannot read {}: {error}", counts.display()))?;
    let counted = counted.filter_map(|file| Some(file.ok()?.path()));
    shell::run(
        Command::new(merge)
            .arg("merge")
            .arg("-o")
            .arg(&merged)
            .args(counted),
    )?;
    Ok(with(&format!("-Cprofile-use={}", merged.display())))
}

/// Checks that the counts in `directory` belong to the functions of a program. The compiler finds them by name, and silently
/// ignores the others.
pub(crate) fn check_used(directory: &Path, program: &Path) -> Result<(), Failure> {
    let mut show = Command::new(llvm_profdata()?);
    let counted = shell::output(show.args(["show", "--topn=1000"]).arg(directory.join(MERGED)))?;
    let bytes = fs::read(program).map_err(|error| format!("cannot read {}: {error}", program.display()))?;
    if has_counted_function(&String::from_utf8_lossy(&bytes), &counted) {
        return Ok(());
    }
    Err(format!(
        "the counts do not fit {}: the program that counts must serve requests, stop by itself, and have the same \
         profile and features",
        program.display()
    ))
}

/// Returns whether a program has one of the store's functions in a list of `llvm-profdata`. It has inlined many of them.
/// Functions of other crates prove nothing: they also run in `concord --version`.
fn has_counted_function(program: &str, counted: &str) -> bool {
    let mut names = counted.split([' ', ';', ',', '\n']);
    names.any(|name| name.starts_with('_') && name.contains("concord_core") && program.contains(name))
}

/// Adds a flag to those that the developer has set.
fn with(flag: &str) -> String {
    let given = std::env::var("RUSTFLAGS").unwrap_or_default();
    format!("{given} {flag}").trim_start().to_owned()
}

/// Finds the tool that belongs to the compiler, or another one for the same release of LLVM: others may not know the
/// format of the counts.
fn llvm_profdata() -> Result<PathBuf, Failure> {
    let compiler = shell::output(Command::new("rustc").arg("-vV"))?;
    let wanted = release(&compiler).ok_or("`rustc -vV` does not name its release of LLVM")?;
    let libraries = shell::output(Command::new("rustc").args(["--print", "target-libdir"]))?;
    let own = Path::new(libraries.trim_end()).with_file_name("bin/llvm-profdata");
    let names = [
        own,
        format!("llvm-profdata-{wanted}").into(),
        "llvm-profdata".into(),
    ];
    let mut found = Vec::new();
    for tool in names {
        // Old releases know `--version` only behind a command.
        if let Ok(output) = Command::new(&tool).args(["merge", "--version"]).output() {
            found.push((tool, release(&String::from_utf8_lossy(&output.stdout))));
        }
    }
    choose(found, wanted)
}

/// Returns the tool for a release of LLVM.
fn choose(found: Vec<(PathBuf, Option<u32>)>, wanted: u32) -> Result<PathBuf, Failure> {
    let mut reason = "llvm-profdata is missing".to_owned();
    for (tool, release) in found {
        if release == Some(wanted) {
            return Ok(tool);
        }
        let release = release.map_or_else(
            || "an unknown release of LLVM".to_owned(),
            |release| format!("LLVM {release}"),
        );
        reason = format!(
            "{} is for {release}, but the compiler uses LLVM {wanted}",
            tool.display()
        );
    }
    Err(format!("{reason}: run `rustup component add llvm-tools`"))
}

/// Returns the release of LLVM that a program names: the number before the first point.
fn release(text: &str) -> Option<u32> {
    let (_, version) = text.split_once("LLVM version")?;
    let (release, _) = version.trim_start_matches([':', ' ']).split_once('.')?;
    release.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_of_another_build_are_recognized() {
        let counted = "Top 2 functions:\n  concord_core.1a-cgu.0;_ZN12concord_core4find17h01E, max count = 9\n  _ZN3std4copy17h02E, max count = 8\n";
        assert!(has_counted_function("\0_ZN12concord_core4find17h01E\0", counted));
        let other = "\0concord_core.1a-cgu.0\0_ZN12concord_core4find17hffE\0_ZN3std4copy17h02E\0";
        assert!(!has_counted_function(other, counted));
    }

    #[test]
    fn the_tool_must_know_the_format_of_the_compiler() {
        assert_eq!(release("release: 1.95.0\nLLVM version: 22.1.2\n"), Some(22));
        assert_eq!(
            release("Debian LLVM version 14.0.6\n  Optimized build."),
            Some(14)
        );
        assert_eq!(release("Unknown command!"), None);

        let tool = |name: &str, release| (PathBuf::from(name), release);
        let (old, fit) = (tool("old", Some(14)), tool("fit", Some(22)));
        assert_eq!(choose(vec![old.clone(), fit], 22), Ok("fit".into()));
        let says = |found, words| choose(found, 22).unwrap_err().starts_with(words);
        assert!(says(vec![], "llvm-profdata is missing: run `rustup"));
        assert!(says(
            vec![old],
            "old is for LLVM 14, but the compiler uses LLVM 22: "
        ));
        assert!(says(
            vec![tool("odd", None)],
            "odd is for an unknown release of LLVM, "
        ));
    }
}
