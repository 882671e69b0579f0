//! Runs the command of `mirror --validate` on a new file.

use std::ffi::{OsStr, OsString};
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use tokio::process::Command;
use tokio::time::timeout;

use crate::args::MirrorArgs;
use crate::error::CliError;
use crate::os::{Subprocess, check_executable};

/// Stands for the new file.
const PLACEHOLDER: &str = "{}";

pub(super) struct Validation {
    program: String,
    arguments: Vec<String>,
    timeout: Duration,
}

impl Validation {
    /// Returns `None` without a command. Fails if the command cannot run, or would not get the file.
    pub(super) fn of(args: &MirrorArgs) -> Result<Option<Self>, CliError> {
        let Some(text) = &args.validate else {
            return Ok(None);
        };
        let (program, arguments) =
            words_of(text).map_err(|reason| CliError::Usage(format!("--validate {reason}")))?;
        if let Err(source) = check_executable(OsStr::new(&program)) {
            return Err(CliError::NotRun { program, source });
        }
        Ok(Some(Self {
            program,
            arguments,
            timeout: args.validate_timeout,
        }))
    }

    /// Tests a file. The error describes the failure.
    pub(super) async fn run(&self, file: &Path) -> Result<(), String> {
        let program = &self.program;
        let mut command = Command::new(program);
        command.args(self.arguments.iter().map(|word| with_file(word, file)));
        let spawned = Subprocess::spawn(command.stdin(Stdio::null()));
        let mut child = spawned.map_err(|error| format!("{program} cannot run ({error})"))?;
        match timeout(self.timeout, child.wait()).await {
            Ok(Ok(status)) if status.success() => Ok(()),
            Ok(Ok(status)) => Err(format!("{program} has failed ({status})")),
            Ok(Err(error)) => Err(format!("{program} has an unknown result ({error})")),
            Err(_) => Err(format!(
                "{program} has not ended after {:?}, and was killed",
                self.timeout
            )),
        }
    }
}

/// Splits a command into its program and its arguments, with the quotes of a shell.
fn words_of(text: &str) -> Result<(String, Vec<String>), &'static str> {
    let mut words = shlex::split(text)
        .ok_or("has a quote that is not closed")?
        .into_iter();
    let program = words
        .next()
        .ok_or("needs a command, such as 'haproxy -c -f {}'")?;
    let arguments: Vec<String> = words.collect();
    // Such a command would test the old file, and pass.
    if !arguments.iter().any(|word| word.contains(PLACEHOLDER)) {
        return Err("needs {} for the new file, as in 'haproxy -c -f {}'");
    }
    // As arguments, these could let a test pass that has never run.
    if arguments
        .iter()
        .any(|word| ["&&", "||", "|", ";"].contains(&word.as_str()))
    {
        return Err("runs without a shell: put several commands into a script, or into `sh -c`");
    }
    Ok((program, arguments))
}

fn with_file(word: &str, file: &Path) -> OsString {
    let parts: Vec<&OsStr> = word.split(PLACEHOLDER).map(OsStr::new).collect();
    parts.join(file.as_os_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_is_split_like_in_a_shell_and_must_get_the_file() {
        let (program, arguments) = words_of("check 'a b' --file={} $HOME").unwrap();
        let arguments: Vec<OsString> = arguments
            .iter()
            .map(|word| with_file(word, Path::new("c d")))
            .collect();
        assert_eq!(program, "check");
        assert_eq!(arguments, ["a b", "--file=c d", "$HOME"]);
        for text in ["", "nginx -t", "{}", "check '{}", "check {} && other {}"] {
            assert!(words_of(text).is_err(), "{text}");
        }
    }
}
