//! `bench instructions`: counts the instructions of frequent operations, and fails if one takes over 5 % more than the
//! committed figure. With `--update`, it writes the figures instead.
//!
//! Unlike times, these counts are almost the same in every run, whatever else the machine does. They need `valgrind`.
//!
//! An optimized build of the whole server would take minutes. So only the state machine and the log are optimized, and
//! the whole requests belong to the build of the tests. Their counts therefore show whether they do more work, not how
//! fast they are. `concord-bench instructions` counts those of the release build.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use super::executable;
use crate::{Failure, ci, shell};

/// The committed figures: the version of the compiler, then an operation and its instructions in each line.
const FIGURES: &str = "benches/instructions.txt";
const GROWTH_PERCENT_MAX: u64 = 5;
/// The processors that the figures are for.
const ARCHITECTURE: &str = "x86_64";
/// How to accept other figures.
const UPDATE: &str = "`cargo xtask bench instructions --update`";

type Counts = BTreeMap<String, u64>;

#[derive(Debug, PartialEq, Eq)]
struct Figures {
    /// Each version optimizes differently, so only the figures of one version can be compared.
    compiler: String,
    counts: Counts,
}

/// Compares the counts with the committed figures, or writes new figures.
pub(super) fn run(is_update: bool) -> Result<(), Failure> {
    if let Some(reason) = unavailable() {
        return Err(format!("cannot count instructions: {reason}"));
    }
    let counted = Figures {
        compiler: shell::output(Command::new("rustc").arg("--version").current_dir(shell::root()))?
            .trim_end()
            .to_owned(),
        counts: count_all()?,
    };
    let path = shell::root().join(FIGURES);
    if is_update {
        return fs::write(&path, counted.to_text()).map_err(|error| format!("{FIGURES}: {error}"));
    }
    let text = fs::read_to_string(&path).map_err(|error| format!("{FIGURES}: {error}"))?;
    let committed = Figures::parse(&text).map_err(|error| format!("{FIGURES}: {error}"))?;
    shell::say(&table(&counted.counts, &committed.counts));
    shell::say(&compare(&counted, &committed)?);
    Ok(())
}

/// Returns why instructions cannot be counted here.
fn unavailable() -> Option<String> {
    if std::env::consts::ARCH != ARCHITECTURE {
        return Some(format!("the figures are for {ARCHITECTURE}"));
    }
    let version = Command::new("valgrind")
        .arg("--version")
        .stdout(Stdio::null())
        .status();
    let is_there = version.is_ok_and(|status| status.success());
    (!is_there).then(|| "valgrind is not installed".to_owned())
}

/// Builds the programs, and counts their operations.
fn count_all() -> Result<Counts, Failure> {
    let mut state_and_log = shell::cargo(&["build", "--locked", "--quiet", "--profile", "sim"]);
    state_and_log.args(["--package", "concord-raft"]);
    // The same packages and features as in the build of the tests.
    let mut request = shell::cargo(&["build", "--locked", "--quiet"]);
    request.args(ci::ALL);
    let mut counts = Counts::new();
    for (program, build) in [("instructions", state_and_log), ("request_instructions", request)] {
        counts.extend(count(program, &built(program, build)?)?);
    }
    Ok(counts)
}

/// Builds an example and returns its path.
fn built(program: &str, mut build: Command) -> Result<PathBuf, Failure> {
    build
        .args(["--example", program])
        .args(["--message-format", "json-render-diagnostics"]);
    let messages = shell::output(build.stderr(Stdio::inherit()))?;
    executable(&messages, program).ok_or_else(|| format!("cargo did not report the path of {program}"))
}

/// Runs a program under Callgrind, and returns the instructions for one operation of each kind.
fn count(program: &str, path: &Path) -> Result<Counts, Failure> {
    let file = path.with_extension("callgrind");
    let mut valgrind = Command::new("valgrind");
    valgrind
        .args([
            "--tool=callgrind",
            "--quiet",
            "--compress-strings=no",
            "--compress-pos=no",
        ])
        .arg(format!("--callgrind-out-file={}", file.display()))
        .arg(path);
    let repeated = parse_counts(&shell::output(&mut valgrind)?)?;
    let profile = fs::read_to_string(&file).map_err(|error| format!("{}: {error}", file.display()))?;
    let mut counts = Counts::new();
    for (operation, repeated) in repeated {
        let function = format!("{program}::measured_{operation}");
        let total =
            total(&profile, &function).ok_or_else(|| format!("{} lacks {function}", file.display()))?;
        counts.insert(operation, total / repeated.max(1));
    }
    Ok(counts)
}

/// Returns the instructions of the first call of a function, with all that it called.
fn total(profile: &str, function: &str) -> Option<u64> {
    let mut call = profile
        .lines()
        .skip_while(|line| line.strip_prefix("cfn=") != Some(function));
    // The name, `calls=COUNT POSITION`, and then `POSITION INSTRUCTIONS`.
    call.nth(2)?.rsplit(' ').next()?.parse().ok()
}

/// Reads lines of a name and a number.
fn parse_counts(text: &str) -> Result<Counts, Failure> {
    text.lines()
        .map(|line| {
            let parsed = line
                .split_once(' ')
                .and_then(|(name, count)| Some((name.to_owned(), count.parse().ok()?)));
            parsed.ok_or_else(|| format!("not an operation and a number: `{line}`"))
        })
        .collect()
}

impl Figures {
    fn parse(text: &str) -> Result<Self, Failure> {
        let (compiler, counts) = text.split_once('\n').ok_or("there are no counts")?;
        Ok(Self {
            compiler: compiler.to_owned(),
            counts: parse_counts(counts)?,
        })
    }

    fn to_text(&self) -> String {
        let counts = self
            .counts
            .iter()
            .map(|(name, count)| format!("{name} {count}\n"));
        format!("{}\n{}", self.compiler, counts.collect::<String>())
    }
}

/// Shows the counts beside the committed ones.
fn table(counted: &Counts, committed: &Counts) -> String {
    let mut table = "operation  instructions  committed".to_owned();
    for (operation, count) in counted {
        let figure = committed.get(operation).map_or("none".to_owned(), u64::to_string);
        table.push_str(&format!("\n{operation:<9}  {count:>12}  {figure:>9}"));
    }
    table
}

/// Fails if an operation takes too many instructions, if it was not counted or not committed, or if the compilers
/// differ. Returns the result in words.
fn compare(counted: &Figures, committed: &Figures) -> Result<String, Failure> {
    if counted.compiler != committed.compiler {
        return Err(format!(
            "the committed counts are for {}, and this is {}. To renew them, run {UPDATE}",
            committed.compiler, counted.compiler
        ));
    }
    let (counted, committed) = (&counted.counts, &committed.counts);
    let mut faults = Vec::new();
    for (operation, count) in counted {
        match committed.get(operation) {
            Some(figure) if 100 * count > (100 + GROWTH_PERCENT_MAX) * figure => {
                faults.push(format!(
                    "{operation} takes {count} instructions instead of {figure}"
                ));
            }
            Some(_) => {}
            None => faults.push(format!("{operation} has no committed count")),
        }
    }
    let missing = committed
        .keys()
        .filter(|operation| !counted.contains_key(*operation));
    faults.extend(missing.map(|operation| format!("{operation} was not counted")));
    if faults.is_empty() {
        return Ok(format!("No count grew by more than {GROWTH_PERCENT_MAX} %."));
    }
    Err(format!(
        "{}. {FIGURES} has the committed counts. If the change is justified, run {UPDATE}",
        faults.join(", ")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    const COMPILER: &str = "rustc 1.95.0 (59807616e 2026-04-14)";

    fn figures(compiler: &str, counts: &str) -> Figures {
        Figures::parse(&format!("{compiler}\n{counts}")).unwrap()
    }

    fn compared(counted: &str, committed: &str) -> Result<String, Failure> {
        compare(&figures(COMPILER, counted), &figures(COMPILER, committed))
    }

    #[test]
    fn growth_by_over_5_percent_fails() {
        let committed = "apply 1000\nread 200\n";
        let passed = Ok("No count grew by more than 5 %.".to_owned());
        assert_eq!(compared("apply 1040\nread 100\n", committed), passed);
        assert_eq!(compared("apply 1050\nread 210\n", committed), passed);
        for (counted, fault) in [
            (
                "apply 1060\nread 200\n",
                "apply takes 1060 instructions instead of 1000. ",
            ),
            (
                "apply 1051\nread 211\n",
                "apply takes 1051 instructions instead of 1000, read takes 211 instructions instead of 200. ",
            ),
        ] {
            let failure = compared(counted, committed).unwrap_err();
            assert!(failure.starts_with(fault), "{failure}");
        }
    }

    #[test]
    fn each_operation_needs_both_counts() {
        let failure = compared("apply 1000\n", "read 200\n").unwrap_err();
        let faults = "apply has no committed count, read was not counted. ";
        assert!(failure.starts_with(faults), "{failure}");
    }

    #[test]
    fn counts_of_another_compiler_are_not_compared() {
        let counted = figures("rustc 1.96.0", "apply 2000\n");
        let result = compare(&counted, &figures(COMPILER, "apply 1000\n")).unwrap_err();
        let reason =
            "the committed counts are for rustc 1.95.0 (59807616e 2026-04-14), and this is rustc 1.96.0. ";
        assert!(result.starts_with(reason), "{result}");
    }

    #[test]
    fn written_figures_are_read() {
        let text = format!("{COMPILER}\napply 1000\nread 200\n");
        assert_eq!(Figures::parse(&text).unwrap().to_text(), text);
        assert!(Figures::parse("rustc 1.95.0").is_err());
        assert!(parse_counts("apply\n").is_err());
        assert!(parse_counts("apply many\n").is_err());
    }

    #[test]
    fn total_of_a_function_is_read() {
        let profile = "fn=a::main\n12 7\ncfn=a::b\ncalls=1 3\n12 4711\nfn=a::b\n3 4711\n";
        assert_eq!(total(profile, "a::b"), Some(4_711));
        assert_eq!(total(profile, "a::c"), None);
    }
}
