//! Suggests a command for a name that users know from another store. `clap` only finds similar spellings.

use clap::error::{ContextKind, ContextValue};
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

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    fn message(arguments: &str) -> String {
        let mut program = crate::args::Cli::command();
        let error = program
            .try_get_matches_from_mut(format!("concord {arguments}").split(' '))
            .unwrap_err();
        suggest_command(error, &program).to_string()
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
}
