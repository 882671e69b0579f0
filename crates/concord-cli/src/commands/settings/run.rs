//! `concord run`: starts a program with its settings as environment variables.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io;
use std::path::{self, PathBuf};
use std::process::Command;

use concord_kv::interface::directory::Opener;

use super::source::{Snapshot, Source};
use super::variables::{self, Variable};
use super::{cache, setting};
use crate::args::{ClientArgs, RunArgs};
use crate::error::{CliError, Exit};
use crate::os;
use crate::output::note;
use crate::session::Session;

/// The most bytes of `NAME=VALUE` that Linux accepts. Other systems get the same limit.
const VARIABLE_BYTES_MAX: usize = (128 << 10) - 1;

/// `concord run`. It has its own session, which ends before the program starts.
pub(crate) async fn run(args: &RunArgs, client: &ClientArgs, opener: Opener) -> Result<(), CliError> {
    let source = Source::of_prefixes(&args.keys.prefixes)?;
    let session = Session::new(client, opener).await;
    let sources = sources_of(client, session.as_ref().ok());
    match async { read(&source, session?).await }.await {
        Ok(snapshot) => {
            let variables = of_snapshot(&snapshot)?;
            let pairs = variables
                .iter()
                .map(|(name, variable)| (name.as_str(), &*variable.value));
            let environment: Vec<_> = pairs.collect();
            keep_in_cache(args, &sources, &environment);
            start(&args.command, &environment).await
        }
        // A spent rate is no outage: the cluster has newer settings, and a later start gets them.
        Err(error) if Exit::of(error.code()) == Exit::Unavailable => {
            let cached = of_cache(args, &sources, error)?;
            let pairs = cached.iter().map(|(name, value)| (name.as_str(), value.as_str()));
            let environment: Vec<_> = pairs.collect();
            start(&args.command, &environment).await
        }
        Err(error) => Err(error),
    }
}

fn prefixes_of(args: &RunArgs) -> Vec<String> {
    let prefixes = args.keys.prefixes.iter();
    prefixes.map(|prefix| prefix.text.clone()).collect()
}

/// Returns the directory or the endpoints, in one spelling and without the password of a proxy.
fn sources_of(client: &ClientArgs, session: Option<&Session>) -> Vec<String> {
    if let Some(dir) = &client.dir {
        let absolute = path::absolute(dir).unwrap_or_else(|_| dir.clone());
        return vec![absolute.components().collect::<PathBuf>().display().to_string()];
    }
    let mut endpoints = session.map_or_else(Vec::new, |session| session.target.endpoints().to_vec());
    endpoints.sort();
    endpoints
}

async fn read(source: &Source, session: Session) -> Result<Snapshot, CliError> {
    let snapshot = source.read(&session.db).await;
    // The program may open the same directory.
    let closed = match session.directory {
        Some(directory) => directory.close().await,
        None => Ok(()),
    };
    let snapshot = snapshot?;
    closed.map(|()| snapshot)
}

/// Checks the settings, and returns their variables.
fn of_snapshot(snapshot: &Snapshot) -> Result<Vec<(String, Variable)>, CliError> {
    setting::check_required(&snapshot.layers)?;
    let variables = variables::of_settings(setting::of_layers(&snapshot.layers)?)?;
    for (name, variable) in &variables {
        if name.len() + 1 + variable.value.len() > VARIABLE_BYTES_MAX {
            let message = format!(
                "the key `{:.1024}` gives a variable of more than {VARIABLE_BYTES_MAX} bytes: deliver it in a file with \
                 `concord mirror`",
                variable.key
            );
            return Err(CliError::request("value_too_large", message));
        }
    }
    Ok(variables)
}

fn keep_in_cache(args: &RunArgs, sources: &[String], environment: &[(&str, &str)]) {
    if let Some(path) = &args.cache
        && let Err(error) = cache::store(path, sources, &prefixes_of(args), environment)
    {
        note(&format!("cannot write the cache {}: {error}", path.display()));
    }
}

/// Returns the cached variables, or else the error of the outage.
fn of_cache(
    args: &RunArgs,
    sources: &[String],
    outage: CliError,
) -> Result<BTreeMap<String, String>, CliError> {
    let Some(path) = &args.cache else {
        return Err(outage);
    };
    let name = path.display();
    match cache::load(path, sources, &prefixes_of(args)) {
        Ok(environment) => {
            note(&format!(
                "the settings cannot be read, so they come from the cache {name} and may be old: {outage}"
            ));
            Ok(environment)
        }
        Err(error) => Err(CliError::Stopped {
            error: Box::new(outage),
            hint: format!("cannot use the cache {name}: {error}"),
        }),
    }
}

async fn start(words: &[OsString], environment: &[(&str, &str)]) -> Result<(), CliError> {
    let Some((program, arguments)) = words.split_first() else {
        return Err(CliError::Usage("`run` needs a command after `--`".to_owned()));
    };
    let mut command = Command::new(program);
    command.args(arguments);
    match os::replace_process(command, environment).await {
        Ok(outcome) if outcome.code() == 0 => Ok(()),
        Ok(outcome) => Err(CliError::Exited(outcome.code())),
        Err(error) if error.kind() == io::ErrorKind::ArgumentListTooLong => Err(too_large(environment)),
        Err(source) => Err(CliError::NotRun {
            program: program.display().to_string(),
            source,
        }),
    }
}

/// The limit for all variables depends on the system and on the size of the stack, so only the start can tell.
fn too_large(environment: &[(&str, &str)]) -> CliError {
    let sizes = environment.iter().map(|(name, value)| name.len() + value.len());
    let message = format!(
        "the variables have {} bytes together, which is more than this system accepts: deliver them in a file with \
         `concord mirror`",
        sizes.sum::<usize>()
    );
    CliError::request("value_too_large", message)
}
