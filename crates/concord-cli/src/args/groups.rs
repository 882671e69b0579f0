//! Groups the commands of `concord --help` by subject. clap has only one heading for all of them.

use std::fmt::Write as _;

use clap::Command;

/// The heading of the commands that are in no group. clap lists them itself.
const OTHERS: &str = "Other commands";

/// Each heading, with its commands in the order of the help.
const GROUPS: [(&str, &str); 8] = [
    ("Run a node", "start etcd serve config cert"),
    (
        "Keys",
        "get put delete scan incr touch ttl put-many txn query index",
    ),
    (
        "Changes and history",
        "watch subscription history changes diff rollback revert",
    ),
    ("Files and settings", "export import run mirror"),
    ("Coordination and jobs", "lease lock election registry queue"),
    (
        "Access",
        "token role acl tenant whoami can-i explain-access audit",
    ),
    (
        "The cluster",
        "status ready health members cluster top console bench",
    ),
    ("Backups and repair", "backup recover doctor accept-move"),
];

/// Returns the program with its grouped help. Use it only for help, because it hides the grouped commands from clap.
pub(super) fn grouped(mut program: Command) -> Command {
    let styles = program.get_styles().clone();
    let (header, literal) = (styles.get_header(), styles.get_literal());
    let mut lists = String::new();
    for (heading, names) in GROUPS {
        let width = names.split(' ').map(str::len).max().unwrap_or_default();
        // A text accepts every write.
        _ = writeln!(lists, "{header}{heading}:{header:#}");
        for name in names.split(' ') {
            let about = program.find_subcommand(name).and_then(Command::get_about);
            let about = about.map(ToString::to_string).unwrap_or_default();
            let about = about.replace('\n', &format!("\n  {:width$}  ", ""));
            _ = writeln!(lists, "  {literal}{name:width$}{literal:#}  {about}");
            program = program.mut_subcommand(name, |command| command.hide(true));
        }
        lists.push('\n');
    }
    let template =
        format!("{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{lists}{{all-args}}{{after-help}}");
    program.subcommand_help_heading(OTHERS).help_template(template)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::super::Cli;
    use super::*;

    #[test]
    fn each_command_is_listed_once_under_its_subject() {
        let help = grouped(Cli::command()).render_long_help().to_string();
        let (commands, _) = help.split_once("\nOptions:").unwrap();
        for command in Cli::command().get_subcommands() {
            let line = format!("\n  {} ", command.get_name());
            assert_eq!(commands.matches(&line).count(), 1, "{line}");
        }
        let (_, others) = commands.split_once("Other commands:\n").unwrap();
        let others = others.lines().filter_map(|line| line.split_whitespace().next());
        assert_eq!(
            Vec::from_iter(others),
            ["context", "completions", "man", "help"],
            "add the command to a group"
        );
    }
}
