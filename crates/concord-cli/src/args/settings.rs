//! The arguments of `concord run` and `concord mirror`.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgGroup, ArgMatches, Args, Command, FromArgMatches, ValueHint};

use super::{ClientArgs, LevelArgs, positive_duration};

/// The options that name prefixes.
#[derive(Debug, Args)]
#[group(skip)]
struct PrefixOptions {
    /// The prefix of the settings, with its separator, such as prod/web/. It must have a key at the start. Can be
    /// repeated: a later prefix wins.
    #[arg(long, value_name = "TEXT")]
    prefix: Vec<String>,
    /// Like --prefix, but it need not have a key.
    #[arg(long, value_name = "TEXT")]
    optional_prefix: Vec<String>,
}

#[derive(Clone, Debug)]
pub(crate) struct Prefix {
    pub(crate) text: String,
    pub(crate) is_required: bool,
}

/// The keys that are the settings of a program.
#[derive(Debug)]
pub(crate) struct PrefixArgs {
    /// Those of both options, in the order of the command line.
    pub(crate) prefixes: Vec<Prefix>,
}

impl Args for PrefixArgs {
    fn augment_args(command: Command) -> Command {
        PrefixOptions::augment_args(command)
    }

    fn augment_args_for_update(command: Command) -> Command {
        PrefixOptions::augment_args_for_update(command)
    }
}

impl FromArgMatches for PrefixArgs {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let PrefixOptions {
            prefix,
            optional_prefix,
        } = PrefixOptions::from_arg_matches(matches)?;
        let mut by_position = BTreeMap::new();
        for (id, texts, is_required) in [
            ("prefix", prefix, true),
            ("optional_prefix", optional_prefix, false),
        ] {
            for (position, text) in matches.indices_of(id).into_iter().flatten().zip(texts) {
                by_position.insert(position, Prefix { text, is_required });
            }
        }
        let prefixes = by_position.into_values().collect();
        Ok(Self { prefixes })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("settings").args(["prefix", "optional_prefix"]).multiple(true).required(true)))]
pub(crate) struct RunArgs {
    #[command(flatten)]
    pub(crate) keys: PrefixArgs,
    /// Keep the last settings in this private file, and use them if the cluster is unavailable.
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub(crate) cache: Option<PathBuf>,
    /// The command with its arguments, after `--`. It gets the key PREFIX + db/host as the variable DB_HOST.
    #[arg(last = true, required = true)]
    pub(crate) command: Vec<OsString>,
    #[command(flatten)]
    pub(crate) client: ClientArgs,
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("settings").args(["prefix", "optional_prefix", "key", "service"]).multiple(true).required(true)))]
#[command(group(
    ArgGroup::new("of_service")
        .args(["service", "consistency", "max_staleness"])
        .multiple(true)
        .conflicts_with_all(["prefix", "optional_prefix", "key"])
))]
pub(crate) struct MirrorArgs {
    /// The file. With prefixes, its name gives the format: .json, .toml, .yaml, .yml or .env.
    #[arg(value_hint = ValueHint::FilePath)]
    pub(crate) file: PathBuf,
    #[command(flatten)]
    pub(crate) keys: PrefixArgs,
    /// Write the value of this key byte for byte, whatever the name of the file is.
    #[arg(long, conflicts_with_all = ["prefix", "optional_prefix"])]
    pub(crate) key: Option<String>,
    /// Write the instances of this service that serve, as `registry watch --output json` prints them. An empty list is
    /// written too. --consistency and --max-staleness apply only to this option.
    #[arg(long, value_name = "NAME")]
    pub(crate) service: Option<String>,
    #[command(flatten)]
    pub(crate) level: LevelArgs,
    /// Test each new file with this command before it replaces the old one, for example 'haproxy -c -f {}'. The command
    /// runs without a shell, and {} stands for the new file.
    #[arg(long, value_name = "COMMAND")]
    pub(crate) validate: Option<String>,
    /// How long that command may take before it fails.
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = positive_duration, requires = "validate")]
    pub(crate) validate_timeout: Duration,
    /// Exit after one attempt, with 7 if the cluster is unavailable.
    #[arg(long)]
    pub(crate) once: bool,
    /// A command with its arguments, after `--`. It runs at the start and after each change of the file, without a
    /// shell.
    #[arg(last = true)]
    pub(crate) command: Vec<OsString>,
    #[command(flatten)]
    pub(crate) client: ClientArgs,
}
