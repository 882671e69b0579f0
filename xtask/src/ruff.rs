//! Checks the Python files with `ruff`. `ruff.toml` has the rules, and the files that are exempt from them.

use std::process::Command;

use crate::{Failure, check, shell};

/// Checks the lints and the formatting.
pub(crate) fn run() -> Result<(), Failure> {
    if shell::output(&mut ruff(&["--version"])).is_err() {
        return check::skip("ruff is not on the PATH; `pipx install ruff` adds it");
    }
    shell::run(&mut ruff(&["check", "--no-cache", "--quiet"]))?;
    shell::run(&mut ruff(&["format", "--no-cache", "--quiet", "--diff"]))
}

fn ruff(arguments: &[&str]) -> Command {
    let mut command = Command::new("ruff");
    command.args(arguments).current_dir(shell::root());
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lower this number when a file leaves the list. Never raise it.
    const EXEMPT_FILES: usize = 10;

    #[test]
    fn the_list_of_exempt_files_only_shrinks() {
        let (_, rest) = include_str!("../../ruff.toml")
            .split_once("extend-exclude = [")
            .unwrap();
        let (list, _) = rest.split_once(']').unwrap();
        let exempt: Vec<&str> = list.split('"').skip(1).step_by(2).collect();
        assert_eq!(exempt.len(), EXEMPT_FILES, "a new Python file must pass ruff");
        for path in exempt {
            assert!(shell::root().join(path).is_file(), "{path} is not a file");
        }
    }
}
