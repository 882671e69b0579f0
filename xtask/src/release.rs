//! `release`: runs the checks for which CI has no time or no tools, and prints the outcome of each.
//!
//! A part that cannot run has failed. The other parts still run, because a second attempt takes long.

mod parts;

use std::cell::OnceCell;
use std::path::PathBuf;
use std::process::Command;
use std::time::Instant;

use self::parts::{PARTS, Part};
use crate::args::Args;
use crate::{Failure, cluster, dist, previous, shell};

/// The `release` command.
pub(crate) fn run(mut args: Args) -> Result<(), Failure> {
    let programs = Programs {
        // A part may build this program again. Then Linux no longer tells its path.
        xtask: std::env::current_exe().map_err(|error| format!("cannot find xtask: {error}"))?,
        new: given(args.file("--program")?),
        old: given(args.file("--previous")?),
        dist: given(args.directory("--dist")?),
    };
    let only: Option<String> = args.value("--only")?;
    let skip: Option<String> = args.value("--skip")?;
    args.finish()?;
    let chosen = choose(only.as_deref(), skip.as_deref())?;
    for part in PARTS.iter().filter(|part| chosen.contains(&part.name)) {
        if let Err(lack) = check_needs(part) {
            shell::say(&format!("{} cannot run: {lack}", part.name));
        }
    }
    shell::say(&run_parts(&chosen, |part| programs.run(part))?);
    Ok(())
}

fn given(path: Option<PathBuf>) -> Program {
    path.map_or_else(OnceCell::new, |path| OnceCell::from(Ok(path)))
}

/// Returns the names of the parts to run. Both arguments are names with commas between them.
fn choose(only: Option<&str>, skip: Option<&str>) -> Result<Vec<&'static str>, Failure> {
    let mut names: Vec<_> = PARTS.iter().map(|part| part.name).collect();
    let mut given = only.into_iter().chain(skip).flat_map(|list| list.split(','));
    if let Some(unknown) = given.find(|name| PARTS.iter().all(|part| part.name != *name)) {
        return Err(format!(
            "there is no part `{unknown}`; the parts are {}",
            names.join(", ")
        ));
    }
    names.retain(|name| {
        let has = |list: &str| list.split(',').any(|listed| listed == *name);
        only.is_none_or(has) && !skip.is_some_and(has)
    });
    if names.is_empty() {
        return Err("all parts are skipped".to_owned());
    }
    Ok(names)
}

/// Runs the chosen parts, prints a line for every part, and returns the verdict.
fn run_parts(chosen: &[&str], run: impl Fn(&Part) -> Result<(), Failure>) -> Result<String, Failure> {
    let (mut summary, mut failed) = (Vec::new(), Vec::new());
    for part in PARTS {
        let name = part.name;
        if !chosen.contains(&name) {
            summary.push(format!("{name:22} skipped"));
            continue;
        }
        shell::say(&format!("\n== {name}"));
        let started = Instant::now();
        let outcome = run(part);
        let seconds = started.elapsed().as_secs();
        let line = match outcome {
            Ok(()) => format!("{name:22} passed {seconds:5} s"),
            Err(failure) => {
                failed.push(name);
                format!("{name:22} FAILED {seconds:5} s  {failure}")
            }
        };
        shell::say(&line);
        summary.push(line);
    }
    shell::say(&format!("\n== summary\n{}", summary.join("\n")));
    let (passed, skipped) = (chosen.len() - failed.len(), PARTS.len() - chosen.len());
    let verdict = format!("{passed} passed, {skipped} skipped, {} failed", failed.len());
    if failed.is_empty() {
        Ok(verdict)
    } else {
        Err(format!("{verdict}: {}", failed.join(", ")))
    }
}

/// Unless a program is given, the first part that needs it builds it.
type Program = OnceCell<Result<PathBuf, Failure>>;

/// The programs that the lines of the parts name.
#[derive(Default)]
struct Programs {
    xtask: PathBuf,
    new: Program,
    old: Program,
    /// The directory with the files of `dist`.
    dist: Program,
}

impl Programs {
    fn run(&self, part: &Part) -> Result<(), Failure> {
        check_needs(part)?;
        let mut words = part.line.split(' ');
        // `isolated`, because a variable such as CONCORD_SIM_SEED would change what a part checks.
        let mut command = match words.next().unwrap_or_default() {
            "cargo" => shell::cargo(&[]),
            "xtask" => concord_launch::isolated(&self.xtask),
            script if script.contains('/') => concord_launch::isolated(shell::root().join(script)),
            tool => concord_launch::isolated(tool),
        };
        // Only for this part, because a node refuses variables that are not among its settings.
        for word in words {
            command.arg(self.resolve(word)?);
        }
        shell::run(command.current_dir(shell::root()))
    }

    fn build_dist(&self) -> Result<PathBuf, Failure> {
        shell::run(concord_launch::isolated(&self.xtask).arg("dist")).map(|()| dist::directory())
    }

    fn resolve(&self, word: &str) -> Result<PathBuf, Failure> {
        match word {
            "NEW" => self.new.get_or_init(|| cluster::build(true)).clone(),
            "OLD" => self.old.get_or_init(previous::build).clone(),
            "OLD_CHECKOUT" => previous::source(),
            "DIST" => self.dist.get_or_init(|| self.build_dist()).clone(),
            "NEWEST_PYTHON" => newest_python(),
            "ETCD_DIRECTORY" => directory_of("etcd").ok_or_else(|| "the PATH has no etcd".to_owned()),
            other => Ok(other.into()),
        }
    }
}

fn newest_python() -> Result<PathBuf, Failure> {
    let mut find = Command::new(shell::root().join(".ci/find-python"));
    let path = shell::output(find.arg("newest").current_dir(shell::root()))?;
    Ok(path.trim_end().into())
}

fn check_needs(part: &Part) -> Result<(), Failure> {
    let tools = part.tools.split_whitespace();
    let missing: Vec<_> = tools.filter(|tool| directory_of(tool).is_none()).collect();
    if missing.is_empty() {
        return Ok(());
    }
    Err(format!("the PATH has no {}", missing.join(", ")))
}

fn directory_of(tool: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    std::env::split_paths(&path).find(|directory| directory.join(tool).is_file())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_are_skipped_only_by_their_exact_names() {
        assert_eq!(choose(None, None).unwrap().len(), PARTS.len());
        assert_eq!(choose(None, Some("chart,image")).unwrap().len(), PARTS.len() - 2);
        assert_eq!(choose(Some("chart,image"), Some("image")).unwrap(), ["chart"]);
        assert!(choose(None, Some("etcd")).unwrap_err().contains("no part `etcd`"));
        assert!(choose(Some(""), None).is_err());
        assert!(choose(Some("chart"), Some("chart")).is_err());
    }

    #[test]
    fn a_failed_part_fails_the_command_and_later_parts_still_run() {
        let run = |part: &Part| {
            if part.name == "chart" {
                Ok(())
            } else {
                Err("broken".to_owned())
            }
        };
        let verdict = run_parts(&["alerts", "chart", "image"], run).unwrap_err();
        assert!(verdict.starts_with("1 passed") && verdict.ends_with("2 failed: alerts, image"));
        assert!(run_parts(&["chart"], run).is_ok());
    }

    #[test]
    fn a_part_that_cannot_run_fails_with_what_it_lacks() {
        let run = |line, tools| {
            Programs::default().run(&Part {
                name: "part",
                line,
                tools,
            })
        };
        assert_eq!(
            run("script", "absent-tool").unwrap_err(),
            "the PATH has no absent-tool"
        );
    }

    #[test]
    fn the_table_of_system_tests_names_the_part_of_each() {
        let page = include_str!("../../system-tests/README.md");
        for Part { name, line, .. } in PARTS {
            if let Some(path) = line.split(' ').find(|word| word.starts_with("system-tests/")) {
                let is_its_row = |row: &str| row.contains(path) && row.ends_with(&format!("| `{name}` |"));
                assert!(page.lines().any(is_its_row), "{name}");
            }
        }
    }

    #[test]
    fn each_part_is_documented_and_its_files_and_commands_exist() {
        let page = include_str!("../../docs/internals/releasing.md");
        for Part { name, line, .. } in PARTS {
            assert!(page.contains(&format!("`{name}`")), "{name}");
            for path in line
                .split(' ')
                .filter(|word| word.contains('/') && !word.contains('='))
            {
                assert!(shell::root().join(path).is_file(), "{path}");
            }
            if let Some(rest) = line.strip_prefix("xtask ") {
                let command = rest.split(' ').next().unwrap();
                assert!(crate::HELP.contains(&format!("\n  {command} ")), "{command}");
            }
        }
    }
}
