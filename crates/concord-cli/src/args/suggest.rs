//! Suggests a command for a name that users know from another store, and a missing `--`. `clap` only finds similar spellings.

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Command, Error};

/// The familiar names, and the command that does their work.
const MEANT: [(&[&str], &str); 4] = [
    (&["list", "ls", "keys"], "scan"),
    (&["set"], "put"),
    (&["compact", "compaction"], "cluster compact"),
    (&["del", "rm"], "delete"),
];

/// Replaces the suggestion of an error about an unknown command of `program`.
pub(crate) fn suggest_command(mut error: Error, program: &Command) -> Error {
    let text = |kind| error.get(kind).map(ToString::to_string).unwrap_or_default();
    let given = text(ContextKind::InvalidSubcommand);
    // Only the usage tells `concord list` from `concord cert list`.
    if let Some((_, meant)) = MEANT.iter().find(|(names, _)| names.contains(&given.as_str()))
        && text(ContextKind::Usage) == program.clone().render_usage().to_string()
    {
        error.insert(
            ContextKind::SuggestedSubcommand,
            ContextValue::String((*meant).to_owned()),
        );
    }
    error
}

/// Adds a tip to the error about a command to run that lacks `--` before it.
pub(crate) fn suggest_separator(mut error: Error) -> Error {
    let text = |kind| error.get(kind).map(ToString::to_string).unwrap_or_default();
    let given = text(ContextKind::InvalidArg);
    if error.kind() == ErrorKind::UnknownArgument
        && !given.starts_with('-')
        && text(ContextKind::Usage).contains("-- <COMMAND>")
    {
        let tip = format!("to run it as the command, put '--' before it: '-- {given} ...'");
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    }
    error
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    fn message(arguments: &str) -> String {
        let mut program = crate::args::Cli::command();
        let error = program
            .try_get_matches_from_mut(format!("concord {arguments}").split(' '))
            .unwrap_err();
        suggest_separator(suggest_command(error, &program)).to_string()
    }

    #[test]
    fn a_familiar_name_leads_to_a_command_that_exists() {
        for (names, meant) in MEANT {
            assert!(message(&format!("{meant} --help")).contains(&format!("Usage: concord {meant}")));
            for name in names {
                assert!(message(name).contains(&format!("'{meant}'")), "{}", message(name));
            }
        }
        assert!(!message("cert list").contains("scan"));
    }

    #[test]
    fn a_command_to_run_needs_the_separator() {
        for line in [
            "lock L echo hi",
            "lock --ttl 5s L echo -n",
            "election campaign E me echo",
        ] {
            assert!(message(line).contains("'-- echo ...'"), "{}", message(line));
        }
        assert!(!message("ttl a b").contains("as the command"));
    }
}
