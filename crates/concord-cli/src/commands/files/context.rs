//! Contexts: named clusters with their connection options, stored in a file of the user.
//!
//! Flags take precedence over variables, variables over the context, and the context over the defaults. Its token and
//! password go only to its own endpoints, unless `--context` names it.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use concord_input::path;
use concord_input::text::TextFile;
use concord_input::value::{Origin, clean};
use concord_query::duration;
use concord_remote::http::shares_credentials;
use serde::Deserialize;
use serde_json::json;
use toml::Spanned;

use crate::args::{ClientArgs, ContextCommand, Output};
use crate::error::{CliError, Exit};
use crate::output::Out;

/// The variable with the path of the contexts file. If it is empty, there is no file.
const FILE_VARIABLE: &str = "CONCORD_CONTEXTS";

/// The contents of the contexts file.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct Contexts {
    /// The context that is used if none is named.
    current: Option<Spanned<String>>,
    #[serde(default)]
    contexts: BTreeMap<String, Context>,
}

impl Contexts {
    fn current(&self) -> Option<&str> {
        self.current.as_ref().map(|name| name.get_ref().as_str())
    }
}

/// The connection options of one cluster. Paths are relative to the file.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Context {
    endpoints: Vec<String>,
    #[serde(default, deserialize_with = "length")]
    timeout: Option<std::time::Duration>,
    ca_cert: Option<String>,
    client_cert: Option<String>,
    client_key: Option<String>,
    token_file: Option<String>,
    user: Option<String>,
    password_file: Option<String>,
}

fn length<'de, D: serde::Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<std::time::Duration>, D::Error> {
    let text = String::deserialize(deserializer)?;
    let length = duration::parse(&text).filter(|length| !length.is_zero());
    let wrong = || serde::de::Error::custom("must be a length of time such as 500ms, 10s or 1m");
    length.map(Some).ok_or_else(wrong)
}

/// Sets the options that neither a flag nor a variable has set. `wanted` is the name of the requested
/// context. `is_option` returns whether a flag has set an option, and `is_said` whether a flag or a variable has.
pub(crate) fn fill(
    client: &mut ClientArgs,
    wanted: Option<&str>,
    is_option: impl Fn(&str) -> bool,
    is_said: impl Fn(&str) -> bool,
) -> Result<(), CliError> {
    let Some(mut file) = File::find()? else {
        return match wanted {
            Some(name) => Err(CliError::Usage(format!(
                "there is no context `{name}`, because there is no contexts file: set {FILE_VARIABLE}"
            ))),
            None => Ok(()),
        };
    };
    // Without endpoints, the command would go to the default one in place of the intended cluster.
    let needs_context = wanted.is_some() || !is_said("endpoints");
    // A service often inherits the home directory of another user, and cannot enter it. A file that it can see must be
    // readable, because its current context may have the certificates that turn TLS on.
    if !needs_context && !file.is_required && !file.path.exists() {
        return Ok(());
    }
    file.is_required &= needs_context;
    let mut contexts = file.read()?;
    let Some(name) = wanted
        .map(str::to_owned)
        .or(contexts.current.take().map(Spanned::into_inner))
    else {
        return Ok(());
    };
    let Some(context) = contexts.contexts.remove(&name) else {
        return Err(file.no_such(&name, &contexts));
    };
    if context.endpoints.is_empty() {
        return Err(file.wrong(format!("context `{name}` has no endpoints")));
    }
    let endpoints = context.endpoints.iter();
    let endpoints: Vec<_> = endpoints
        .map(|one| clean(one, Origin::Other).to_owned())
        .collect();
    if !is_said("endpoints") {
        client.endpoints.clone_from(&endpoints);
    }
    if let Some(timeout) = context.timeout.filter(|_| !is_said("timeout")) {
        client.timeout = timeout;
    }
    if context.user.is_some() && context.token_file.is_some() {
        return Err(file.wrong(format!("context `{name}` has both `user` and `token_file`")));
    }
    for (own, given, name) in [
        (&mut client.tls.ca_cert, &context.ca_cert, "ca_cert"),
        (&mut client.tls.client_cert, &context.client_cert, "client_cert"),
        (&mut client.tls.client_key, &context.client_key, "client_key"),
    ] {
        if let Some(given) = given.as_ref().filter(|_| !is_said(name)) {
            *own = Some(file.beside(name, given)?);
        }
    }
    // Credentials from a flag or a variable replace those of the context as a whole.
    let has_user = client.login.user.is_some() || (is_said("user") && is_said("password_file"));
    if has_user || is_said("token_file") {
        return Ok(());
    }
    // A password from a flag or a variable is no secret of the context, which then adds only the user.
    if context.user.is_some() && is_said("password_file") {
        client.login.user = context.user;
        return Ok(());
    }
    if is_said("endpoints") && !is_option("context") && !has_only(client, &endpoints)? {
        if context.user.is_some() || context.token_file.is_some() {
            client.withheld_context = Some(name);
        }
        return Ok(());
    }
    client.login.user = context.user;
    if let Some(given) = context.password_file.filter(|_| !is_said("password_file")) {
        client.login.password_file = Some(file.beside("password_file", &given)?);
    }
    if let Some(given) = context.token_file {
        client.token_file = Some(file.beside("token_file", &given)?);
    }
    Ok(())
}

/// Returns whether each endpoint of a command is one of those of a context.
fn has_only(client: &ClientArgs, own: &[String]) -> Result<bool, CliError> {
    let tls = client.tls.client_tls().map_err(CliError::Usage)?;
    // A comma at the end of a list leaves an empty address.
    let mut endpoints = client.endpoints.iter().filter(|one| !one.trim().is_empty());
    Ok(endpoints.all(|other| own.iter().any(|known| shares_credentials(known, other, &tls))))
}

/// Tells a caller who was denied that the command has not sent the credentials of the context `withheld`.
pub(crate) fn with_hint(error: CliError, withheld: Option<&str>) -> CliError {
    match withheld {
        Some(name) if Exit::of(error.code()) == Exit::Denied => CliError::Stopped {
            error: Box::new(error),
            hint: format!(
                "the credentials of the context `{name}` go only to its own endpoints: to send them to these, add \
                 `--context {name}` beside `--endpoints`"
            ),
        },
        Some(_) | None => error,
    }
}

/// `concord context ...`
pub(crate) fn run(command: &ContextCommand) -> Result<(), CliError> {
    let file = File::find()?;
    match command {
        ContextCommand::List { output } => list(file.as_ref(), *output),
        ContextCommand::Use { name } => match file {
            Some(file) => file.make_current(name),
            None => Err(CliError::Usage(format!(
                "there is no contexts file: set {FILE_VARIABLE}"
            ))),
        },
    }
}

fn list(file: Option<&File>, output: Output) -> Result<(), CliError> {
    let contexts = file.map(File::read).transpose()?.unwrap_or_default();
    let mut out = Out::new(output);
    let is_current = |name: &String| contexts.current() == Some(name);
    if out.is_json() {
        let all = contexts.contexts.iter().map(|(name, context)| {
            json!({ "name": name, "current": is_current(name), "endpoints": context.endpoints })
        });
        out.json(&all.collect())?;
    } else {
        let rows = contexts.contexts.iter().map(|(name, context)| {
            let mark = if is_current(name) { "*" } else { "" };
            vec![mark.to_owned(), name.clone(), context.endpoints.join(",")]
        });
        out.table(&["", "context", "endpoints"], rows)?;
    }
    out.flush()
}

/// The contexts file. It may be missing, unless the user has set its path and the command needs it.
struct File {
    path: PathBuf,
    is_required: bool,
}

impl File {
    fn find() -> Result<Option<Self>, CliError> {
        let of = |name: &str| std::env::var_os(name);
        if let Some(named) = of(FILE_VARIABLE) {
            let path = match named.to_str().map(|text| path::resolve(text, Origin::Variable)) {
                Some(Ok(resolved)) => PathBuf::from(resolved.path),
                Some(Err(error)) => return Err(CliError::Usage(format!("{FILE_VARIABLE} {error}"))),
                None => PathBuf::from(named),
            };
            let is_none = path.as_os_str().is_empty();
            return Ok((!is_none).then_some(Self {
                path,
                is_required: true,
            }));
        }
        let absolute = |path: PathBuf| path.is_absolute().then_some(path);
        let settings = of("XDG_CONFIG_HOME").map(PathBuf::from).and_then(absolute);
        let home = || of(crate::os::HOME).map(PathBuf::from).and_then(absolute);
        let directory = settings.or_else(|| home().map(|home| home.join(".config")));
        Ok(directory.map(|directory| Self {
            path: directory.join("concord/contexts.toml"),
            is_required: false,
        }))
    }

    /// Returns the path that the option `name` of this file means.
    fn beside(&self, name: &str, written: &str) -> Result<PathBuf, CliError> {
        let resolved = path::resolve_in(self.path.parent().unwrap_or(Path::new("")), written);
        resolved.map_err(|error| self.wrong(format!("`{name}` {error}")))
    }

    fn text(&self) -> Result<String, CliError> {
        match TextFile::read(&self.path) {
            Ok(file) => Ok(file.text.to_string()),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound && !self.is_required => {
                Ok(String::new())
            }
            Err(error) if error.kind() == std::io::ErrorKind::FileTooLarge => Err(self.wrong(error)),
            Err(error) => Err(CliError::io(
                format!("cannot read {}", self.path.display()),
                error,
            )),
        }
    }

    fn read(&self) -> Result<Contexts, CliError> {
        self.parse(&self.text()?)
    }

    fn parse(&self, text: &str) -> Result<Contexts, CliError> {
        toml::from_str(text).map_err(|error| self.wrong(error.to_string().trim_end()))
    }

    fn wrong(&self, reason: impl std::fmt::Display) -> CliError {
        CliError::Usage(format!("{}: {reason}", self.path.display()))
    }

    fn no_such(&self, name: &str, contexts: &Contexts) -> CliError {
        let known: Vec<&str> = contexts.contexts.keys().map(String::as_str).collect();
        let known = if known.is_empty() {
            "none".to_owned()
        } else {
            known.join(", ")
        };
        self.wrong(format!("there is no context `{name}`; known contexts: {known}"))
    }

    /// Changes only the name of the current context, and keeps every other character. The file becomes UTF-8.
    fn make_current(&self, name: &str) -> Result<(), CliError> {
        let mut text = self.text()?;
        let contexts = self.parse(&text)?;
        if !contexts.contexts.contains_key(name) {
            return Err(self.no_such(name, &contexts));
        }
        let value = toml::Value::from(name).to_string();
        match &contexts.current {
            Some(current) => text.replace_range(current.span(), &value),
            None => {
                let end = if text.contains("\r\n") { "\r\n" } else { "\n" };
                text.insert_str(0, &format!("current = {value}{end}"));
            }
        }
        if self.parse(&text)?.current() != Some(name) {
            return Err(self.wrong("cannot change the current context: set `current` in this file"));
        }
        self.replace(text.as_bytes())
    }

    fn replace(&self, bytes: &[u8]) -> Result<(), CliError> {
        let failed = |error| CliError::io(format!("cannot write {}", self.path.display()), error);
        // A symbolic link stays, and its target changes.
        let target = self.path.canonicalize().map_err(failed)?;
        let written = std::fs::metadata(&target).and_then(|before| {
            if !before.is_file() {
                return Err(std::io::Error::other("it is not a regular file"));
            }
            let mut file = crate::temporary_file::beside(&target, 0o600)?;
            file.as_file().set_permissions(before.permissions())?;
            file.as_file_mut().write_all(bytes)?;
            file.as_file().sync_all()?;
            Ok(file.persist(&target)?)
        });
        written.map(drop).map_err(failed)
    }
}
