//! Chooses the credentials of a command: a token, or the name and password of a user.
//!
//! A user from a flag or a context comes first, then a token, then the user in the variables, and last the file that
//! `CONCORD_TOKEN_FILE` names. No flag takes a secret, because other users could see it in the list of processes.

use std::io::IsTerminal as _;
use std::path::PathBuf;

use concord_input::path::resolve;
use concord_input::secret::read_shared;
use concord_input::value::{Origin, clean};
use concord_remote::http::Client;
use zeroize::Zeroizing;

use crate::args::ClientArgs;
use crate::error::CliError;
use crate::input;
use crate::output::note;

/// Whether the variables of this process belong to the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Variables {
    Used,
    Ignored,
}

/// Returns a client with the endpoints, certificates and credentials of a command, and the file from which it takes its token.
pub(crate) fn client(args: &ClientArgs, variables: Variables) -> Result<(Client, Option<PathBuf>), CliError> {
    let tls = args.tls.client_tls().map_err(CliError::Usage)?;
    let has_variables = variables == Variables::Used;
    let may_have_token = args.login.user.is_none() && (has_variables || args.token_file.is_some());
    let token = match may_have_token {
        true => input::token(args.token_file.as_deref())?,
        false => None,
    };
    let connect = |token: Option<&str>| Client::secured(&args.endpoints, args.timeout, &tls, token);
    let client = connect(token.as_deref().map(String::as_str))?;
    let variable = |name| {
        std::env::var(name)
            .ok()
            .filter(|text| has_variables && !text.is_empty())
    };
    let password = variable("CONCORD_PASSWORD").map(Zeroizing::new);
    // Scripts may use `CONCORD_USER` alone for something else, such as the account that runs a node.
    let has_password = password.is_some() || args.login.password_file.is_some();
    let named = variable("CONCORD_USER").filter(|_| token.is_none() && has_password);
    let named = named.as_deref().map(|name| clean(name, Origin::Variable));
    let Some(user) = args.login.user.as_deref().or(named) else {
        if args.login.password_file.is_some() {
            return Err(CliError::Usage("`--password-file` needs `--user`".to_owned()));
        }
        if let Some(path) = &args.token_file {
            return Ok((client.with_token_file(path), Some(path.clone())));
        }
        if token.is_none()
            && has_variables
            && args.may_use_token_file_variable
            // A certificate can name the caller, and a token would take its place.
            && args.tls.client_cert.is_none()
            && let Some((path, token)) = token_of_file_variable()
        {
            let client = connect(token.as_deref().map(String::as_str))?;
            return Ok((client.with_token_file(&path), Some(path)));
        }
        return Ok((client, None));
    };
    let password = match (&args.login.password_file, password) {
        (Some(path), _) => read_shared(path)
            .map_err(|error| CliError::io(format!("cannot read {}", path.display()), error))?,
        (None, Some(password)) => password,
        (None, None) => ask(args)?,
    };
    Ok((client.with_password(user, &password), None))
}

/// Returns the file that `CONCORD_TOKEN_FILE` names, and its token.
///
/// An unreadable file is no error. The variable may be meant for an application, and the command may need no token.
/// The file may also appear later.
fn token_of_file_variable() -> Option<(PathBuf, Option<Zeroizing<String>>)> {
    let note_unusable =
        |cause: &dyn std::fmt::Display| note(&format!("CONCORD_TOKEN_FILE is ignored: {cause}"));
    let written = std::env::var("CONCORD_TOKEN_FILE").ok()?;
    let resolved = resolve(&written, Origin::Variable).inspect_err(|error| note_unusable(error));
    let path = PathBuf::from(resolved.ok()?.path);
    if path.as_os_str().is_empty() {
        return None;
    }
    let token = input::token(Some(&path)).inspect_err(|error| note_unusable(error));
    Some((path, token.ok().flatten()))
}

/// Asks for the password at the terminal. The question omits the user, because `etcdctl` takes `NAME:PASSWORD` there.
fn ask(args: &ClientArgs) -> Result<Zeroizing<String>, CliError> {
    if !std::io::stderr().is_terminal() {
        let message = "`--user` needs a password: give `--password-file`, or set CONCORD_PASSWORD";
        return Err(CliError::Usage(message.to_owned()));
    }
    let first = args
        .endpoints
        .first()
        .and_then(|endpoint| endpoint.rsplit('@').next());
    let typed = rpassword::prompt_password(format!("Password for {}: ", first.unwrap_or_default()));
    typed
        .map(Zeroizing::new)
        .map_err(|error| CliError::io("cannot read the password from the terminal", error))
}
