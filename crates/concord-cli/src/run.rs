//! Parses the command line of the process, and runs the command or returns it to the server.

use std::ffi::OsString;
use std::io::Write;
use std::ops::ControlFlow;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{ArgMatches, CommandFactory, FromArgMatches};

use crate::args::{
    self, BeforeArgs, Cli, ClientArgs, Command, Output, PolicyCommand, StartArgs, UnderCluster,
};
use crate::commands::access::{self, AclOrder, tenant};
use crate::commands::cluster::{audit, backup, change, health, status, top};
use crate::commands::data::{
    bench, bulk, changes, diff, index, key, keyspace, query, subscription, transfer, undo, watch,
};
use crate::commands::files::{cert, config, context, doctor, manual, recover};
use crate::commands::options;
use crate::commands::recipes::{election, hold, lease, queue, registry};
use crate::commands::settings;
use crate::directory;
use crate::error::CliError;
use crate::etcd;
use crate::node::{NodeCommand, StartCommand};
use crate::os::huge_pages;
use crate::output::{self, Out};
use crate::session::Session;
use concord_auth::without_secrets;
use concord_kv::interface::directory::check_other_views;

/// The commands that usually keep running, and so get no huge pages. All others end sooner with them.
const LASTING_COMMANDS: [&str; 9] = [
    "start", "serve", "etcd", "mirror", "lock", "campaign", "register", "watch", "consume",
];

/// Runs the command line of this process, and breaks with its exit code. A command that runs a node is returned to the
/// caller instead. `has_etcd` tells whether the caller can serve the etcd API.
pub fn main(has_etcd: bool) -> ControlFlow<ExitCode, NodeCommand> {
    // The parser would already take huge pages. Another command with such an argument only starts a little later.
    if own_words().any(|word| LASTING_COMMANDS.iter().any(|name| word == *name)) {
        huge_pages::suspend();
    }
    // The flags of etcd have the forms of Go, which the parser of the other commands does not read.
    let outcome = match etcd::arguments(std::env::args_os()) {
        Some(arguments) => run_etcd(arguments, has_etcd).map_err(|error| print_error(&error, false)),
        None => parse_and_run(),
    };
    huge_pages::restore();
    match outcome {
        Ok(Some(command)) => ControlFlow::Continue(command),
        Ok(None) => ControlFlow::Break(ExitCode::SUCCESS),
        Err(code) => ControlFlow::Break(code),
    }
}

fn run_etcd(arguments: Vec<OsString>, has_etcd: bool) -> Result<Option<NodeCommand>, CliError> {
    if !has_etcd {
        let message = "this program was built without the feature `etcd`";
        return Err(CliError::Usage(message.to_owned()));
    }
    let start = etcd::run(arguments)?;
    Ok(start.map(|(command, loaded)| NodeCommand::Etcd(Box::new(command), Box::new(loaded))))
}

/// Runs any other command than `etcd`. The error is the exit code of a command that has reported its outcome.
fn parse_and_run() -> Result<Option<NodeCommand>, ExitCode> {
    if let Some(code) = crate::os::run_if_guard() {
        return Err(code);
    }
    crate::os::prepare_terminal();
    let (mut shape, matches) = parse_shortened().unwrap_or_else(parse_whole);
    args::check_values(&mut shape, &matches, std::env::args_os()).unwrap_or_else(|error| exit(&error));
    let Cli {
        mut before,
        mut command,
    } = Cli::from_arg_matches(&matches).unwrap_or_else(|error| exit(&error));
    pass_directory(&mut before, &mut command);
    // For `diff`, the code 1 means that there are differences.
    let is_diff = matches!(command, Command::Diff(_));
    let print_error = |error: &CliError, as_json| {
        let code = print_error(error, as_json);
        let is_taken = is_diff && code == ExitCode::FAILURE && !matches!(error, CliError::Exited(_));
        if is_taken { ExitCode::from(2) } else { code }
    };
    let client = match client_args(&before, &command, &matches) {
        Ok(client) => client,
        Err(error) => return Err(print_error(&error, asks_for_json())),
    };
    let local_output = || {
        leaf_of(&matches)
            .try_get_one::<Output>("output")
            .ok()
            .flatten()
            .copied()
    };
    let as_json = client.as_ref().map(|client| client.output).or_else(local_output) == Some(Output::Json);
    let withheld = client.as_ref().and_then(|client| client.withheld_context.clone());
    run(command, client)
        .map_err(|error| print_error(&context::with_hint(error, withheld.as_deref()), as_json))
}

fn parse_shortened() -> Option<(clap::Command, ArgMatches)> {
    let mut shape = args::without_empty_variables(args::shortened(own_words())?);
    let matches = shape.try_get_matches_from_mut(std::env::args_os()).ok()?;
    Some((shape, matches))
}

/// Ends the process after an error or the help.
fn parse_whole() -> (clap::Command, ArgMatches) {
    let mut shape = shape();
    let matches = shape
        .try_get_matches_from_mut(std::env::args_os())
        .unwrap_or_else(|error| {
            exit(&args::suggest_separator(args::suggest_command(
                fitted_help(error),
                &shape,
            )))
        });
    (shape, matches)
}

/// Returns the arguments of this process, without a command that it starts.
fn own_words() -> impl Iterator<Item = OsString> {
    std::env::args_os().skip(1).take_while(|word| word != "--")
}

fn shape() -> clap::Command {
    args::without_empty_variables(Cli::command())
}

/// Breaks the lines of a help for the window, and keeps any other error. Doing so before the first parse would double the
/// time of every start without optimization.
fn fitted_help(error: clap::Error) -> clap::Error {
    if ![
        ErrorKind::DisplayHelp,
        ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand,
    ]
    .contains(&error.kind())
    {
        return error;
    }
    let again = args::fitted(shape(), output::window_columns()).try_get_matches_from(std::env::args_os());
    again.err().unwrap_or(error)
}

/// Prints an error of the command line, or the help, and ends the process. A misplaced secret is not repeated.
fn exit(error: &clap::Error) -> ! {
    let text = error.render().to_string();
    if error.use_stderr()
        && error.kind() != ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
        && asks_for_json()
    {
        // The paragraphs from the usage on are for people.
        let is_help = |part: &&str| part.starts_with("Usage:") || part.starts_with("For more information");
        let parts = text
            .trim_start_matches("error: ")
            .split("\n\n")
            .take_while(|part| !is_help(part));
        let words: Vec<&str> = parts.flat_map(str::split_whitespace).collect();
        let _ = print_error(&CliError::Usage(words.join(" ")), true);
        std::process::exit(error.exit_code());
    }
    let shown = without_secrets(&text);
    if shown == text || !error.use_stderr() {
        error.exit();
    }
    clap::Error::raw(error.kind(), shown.trim_start_matches("error: ")).exit()
}

/// Returns whether errors must be JSON, if the command line has not given the options of a command.
fn asks_for_json() -> bool {
    args::asks_for_json(
        std::env::args_os(),
        std::env::var("CONCORD_OUTPUT").ok().as_deref(),
    )
}

/// Returns the arguments of the last subcommand.
fn leaf_of(mut matches: &ArgMatches) -> &ArgMatches {
    while let Some((_, deeper)) = matches.subcommand() {
        matches = deeper;
    }
    matches
}

/// Prints an error and returns its exit code.
pub fn print_error(error: &CliError, as_json: bool) -> ExitCode {
    let (text, code) = error.report(as_json);
    if !text.is_empty() {
        // If standard error is closed too, the message is dropped.
        let _ = writeln!(std::io::stderr(), "{}", without_secrets(&text));
    }
    code
}

/// Gives the options before a command to those commands that have their own `--dir`.
fn pass_directory(before: &mut BeforeArgs, command: &mut Command) {
    if let Command::Console(args) = command {
        args.dir = args.dir.take().or(before.dir.take());
        args.token_file = args.token_file.take().or(before.token_file.take());
        args.timeout = before.timeout.take().unwrap_or(args.timeout);
    } else if let Command::Audit(command) = command
        && let Some((files, data_dir)) = command.dirs_mut()
    {
        *data_dir = before.dir.take().filter(|_| files.is_none());
        *files = files.take().or(data_dir.as_deref().map(directory::audit_dir));
        let secret = data_dir.as_deref().and_then(directory::audit_secret_file);
        command.default_secret(secret);
    }
}

/// Returns the connection options of a command. Flags after the command take precedence over flags before it,
/// and these over the environment. `None` if the command sends no requests.
fn client_args(
    before: &BeforeArgs,
    command: &Command,
    matches: &ArgMatches,
) -> Result<Option<ClientArgs>, CliError> {
    let given = [
        ("--context", before.context.is_some()),
        ("--endpoints", before.endpoints.is_some()),
        ("--dir", before.dir.is_some()),
        ("--timeout", before.timeout.is_some()),
        ("--output", before.output.is_some()),
        ("--ca-cert", before.tls.ca_cert.is_some()),
        ("--client-cert", before.tls.client_cert.is_some()),
        ("--client-key", before.tls.client_key.is_some()),
        ("--token-file", before.token_file.is_some()),
        ("--user", before.login.user.is_some()),
        ("--password-file", before.login.password_file.is_some()),
    ];
    let Some(own) = command.client_args() else {
        return match given.into_iter().find(|(_, given)| *given) {
            Some((flag, _)) => {
                let message = format!("`{flag}` is for commands that ask a running cluster");
                exit(&Cli::command().error(ErrorKind::UnknownArgument, message))
            }
            None => Ok(None),
        };
    };
    let leaf = leaf_of(matches);
    let is_own = |name: &str| leaf.value_source(name) == Some(ValueSource::CommandLine);
    let mut client = own.clone();
    if let Some(endpoints) = before.endpoints.as_ref().filter(|_| !is_own("endpoints")) {
        client.endpoints.clone_from(endpoints);
    }
    if let Some(timeout) = before.timeout.filter(|_| !is_own("timeout")) {
        client.timeout = timeout;
    }
    if let Some(output) = before.output.filter(|_| !is_own("output")) {
        client.output = output;
    }
    client.tls.take(&before.tls, is_own);
    if let Some(path) = before.token_file.as_ref().filter(|_| !is_own("token_file")) {
        client.token_file = Some(path.clone());
    }
    // A token after the command replaces a user before it.
    if !is_own("token_file") {
        let (own, earlier) = (&mut client.login, before.login.clone());
        own.user = own.user.take().or(earlier.user);
        own.password_file = own.password_file.take().or(earlier.password_file);
    }
    let wanted = before.context.clone().filter(|_| !is_own("context"));
    let wanted = wanted.or_else(|| client.context.clone());
    let flag = |name: &str| format!("--{}", name.replace('_', "-"));
    let is_option = |name: &str| is_own(name) || given.contains(&(flag(name).as_str(), true));
    let own_dir = leaf.try_get_one::<PathBuf>(args::DIR).ok().flatten();
    client.dir = own_dir.or(before.dir.as_ref()).cloned();
    if client.dir.is_some() {
        return check_no_server(is_option).map(|()| Some(client));
    }
    // An option that names a context overrides the variables. They may belong to another cluster, which must not get
    // the token of this one.
    let variables_count = !is_option("context");
    let is_said = |name: &str| is_option(name) || (variables_count && args::has_variable(name));
    client.may_use_token_file_variable = variables_count;
    context::fill(&mut client, wanted.as_deref(), is_option, is_said)?;
    Ok(Some(client))
}

/// Rejects the options for servers beside `--dir`. Their variables and the current context do not apply to it.
fn check_no_server(is_option: impl Fn(&str) -> bool) -> Result<(), CliError> {
    let of_servers = [
        "context",
        "endpoints",
        "ca_cert",
        "client_cert",
        "client_key",
        "user",
        "password_file",
    ];
    match of_servers.into_iter().find(|name| is_option(name)) {
        Some(name) => Err(CliError::Usage(format!(
            "`--dir` cannot be combined with `--{}`",
            name.replace('_', "-")
        ))),
        None => Ok(()),
    }
}

fn block_on(work: impl Future<Output = Result<(), CliError>>) -> Result<(), CliError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime
        .map_err(|e| CliError::io("cannot start", e))?
        .block_on(work)
}

fn start(args: StartArgs) -> Result<NodeCommand, CliError> {
    let command = StartCommand(args);
    let loaded = command.load()?;
    Ok(NodeCommand::Start(Box::new(command), Box::new(loaded)))
}

fn run(command: Command, client: Option<ClientArgs>) -> Result<Option<NodeCommand>, CliError> {
    match command {
        Command::Start(args) => return start(*args).map(Some),
        Command::Serve(args) => return Ok(Some(NodeCommand::Serve(args))),
        // `main` reads the flags of etcd, if this command is its first argument.
        Command::Etcd => Err(CliError::Usage("`etcd` must be the first argument".to_owned())),
        Command::Config(command) => config::run(&command),
        Command::Cert(command) => cert::run(&command),
        Command::Context(command) => context::run(&command),
        Command::Completions { shell } => completions(shell),
        Command::Man { dir } => manual::write(dir.as_deref()),
        Command::Backup(command) if command.client_args().is_none() => backup::run_here(&command),
        Command::Recover(args) => {
            block_on(async { Ok(check_other_views(&args.data_dir, args.yes).await?) })?;
            recover::run(&args)
        }
        Command::Doctor(args) => doctor::run(&args),
        Command::AcceptMove(args) => directory::accept(&args),
        Command::Console(args) => block_on(directory::console(&args)),
        Command::Status(_)
        | Command::Ready(_)
        | Command::Health(_)
        | Command::Members(_)
        | Command::Top(_)
        | Command::Bench(_)
        | Command::Get(_)
        | Command::Put(_)
        | Command::PutMany(_)
        | Command::Export(_)
        | Command::Import(_)
        | Command::Diff(_)
        | Command::Txn(_)
        | Command::Delete(_)
        | Command::Touch(_)
        | Command::Incr(_)
        | Command::Scan(_)
        | Command::Ttl(_)
        | Command::History(_)
        | Command::Changes(_)
        | Command::Rollback(_)
        | Command::Revert(_)
        | Command::Watch(_)
        | Command::Run(_)
        | Command::Mirror(_)
        | Command::Lease(_)
        | Command::Index(_)
        | Command::Lock(_)
        | Command::Election(_)
        | Command::Registry(_)
        | Command::Query(_)
        | Command::Queue(_)
        | Command::Subscription(_)
        | Command::Audit(_)
        | Command::Backup(_)
        | Command::Policy(_)
        | Command::Whoami(_)
        | Command::CanI(_)
        | Command::ExplainAccess(_)
        | Command::Cluster(_) => block_on(ask(command, client)),
    }?;
    Ok(None)
}

async fn ask(command: Command, client: Option<ClientArgs>) -> Result<(), CliError> {
    let Some(client) = client else {
        return Ok(());
    };
    if let Command::Audit(audit) = &command
        && let Some(path) = audit.data_dir()
    {
        directory::check_auditor(path, &client).await?;
    }
    if let Command::Ready(args) = &command
        && client.dir.is_some()
    {
        return status::ready_of_directory(&client, args.wait).await;
    }
    let opener = directory::opener_of(&command);
    if let Command::Run(args) = &command {
        return settings::run(args, &client, opener).await;
    }
    let mut session = Session::new(&client, opener).await?;
    if let Some(directory) = &session.directory {
        directory.note_gaps(&command);
    }
    let outages = crate::outage::report(session.db.clone(), &command);
    let done = tokio::select! {
        biased;
        // The reports never end.
        done = dispatch(&mut session, command, &client) => done,
        never = outages => match never {},
    };
    match session.directory {
        Some(directory) => match (done, directory.close().await) {
            // The end of the guest is the cause.
            (Err(error), closed @ Err(_)) if error.code() == "shutting_down" => closed,
            (done, closed) => done.and(closed),
        },
        None => done,
    }
}

async fn dispatch(s: &mut Session, mut command: Command, client: &ClientArgs) -> Result<(), CliError> {
    options::resolve_time(&s.db, &mut command).await?;
    match command {
        Command::Status(_) | Command::Cluster(UnderCluster::Status(_)) => status::status(s).await,
        Command::Ready(args) => status::ready(s, args.wait).await,
        Command::Members(_) | Command::Cluster(UnderCluster::Members(_)) => status::members(s).await,
        Command::Health(_) => health::health(s).await,
        Command::Top(args) => top::top(s, &args).await,
        Command::Bench(args) => bench::bench(s, &args).await,
        Command::Get(args) => key::get(s, &args).await,
        Command::Put(args) => key::put(s, &args).await,
        Command::PutMany(args) => bulk::put(s, &args).await,
        Command::Export(args) => transfer::export(s, &args).await,
        Command::Import(args) => transfer::import(s, &args).await,
        Command::Diff(args) => diff::diff(s, &args, client).await,
        Command::Txn(args) => bulk::txn(s, &args).await,
        Command::Delete(args) => key::delete(s, &args).await,
        Command::Touch(args) => key::touch(s, &args).await,
        Command::Incr(args) => key::incr(s, &args).await,
        Command::Ttl(args) => key::ttl(s, &args).await,
        Command::Scan(args) => keyspace::scan(s, &args).await,
        Command::History(args) => changes::history(s, &args).await,
        Command::Changes(args) => changes::changes(s, &args).await,
        Command::Rollback(args) => undo::rollback(s, &args).await,
        Command::Revert(args) => undo::revert(s, &args).await,
        Command::Watch(args) => watch::watch(s, &args).await,
        Command::Mirror(args) => settings::mirror(s, &args).await,
        Command::Lease(command) => lease::run(s, &command).await,
        Command::Query(args) => query::query(s, &args).await,
        Command::Index(command) => index::run(s, &command).await,
        Command::Lock(args) => hold::lock(s, &args).await,
        Command::Election(command) => election::run(s, &command).await,
        Command::Registry(command) => registry::run(s, &command).await,
        Command::Queue(command) => queue::run(s, &command).await,
        Command::Subscription(command) => subscription::run(s, &command).await,
        Command::Audit(command) => audit::run(s, &command).await,
        Command::Policy(command) => policy(s, &command, AclOrder::RoleFirst).await,
        Command::Cluster(UnderCluster::Policy(command)) => policy(s, &command, AclOrder::PatternFirst).await,
        Command::Whoami(_) => access::whoami(s).await,
        Command::CanI(args) => access::can_i(s, &args).await,
        Command::ExplainAccess(args) => access::explain(s, &args).await,
        Command::Cluster(UnderCluster::Keep { addresses, .. }) => change::keep(s, &addresses).await,
        Command::Cluster(UnderCluster::Recover {
            yes,
            survivor,
            discard_newer,
            ..
        }) => crate::commands::cluster::recover::run(s, yes, survivor, discard_newer).await,
        Command::Cluster(UnderCluster::Choose { keep, plan, .. }) => {
            crate::commands::cluster::choose::run(s, keep, plan).await
        }
        Command::Cluster(UnderCluster::Change(command)) => change::run(s, &command).await,
        Command::Backup(command) => backup::run(s, &command).await,
        Command::Start(_)
        | Command::Run(_)
        | Command::Etcd
        | Command::Config(_)
        | Command::Cert(_)
        | Command::Recover(_)
        | Command::Doctor(_)
        | Command::Console(_)
        | Command::Serve(_)
        | Command::AcceptMove(_)
        | Command::Context(_)
        | Command::Completions { .. }
        | Command::Man { .. } => Ok(()),
    }?;
    s.out.flush()
}

async fn policy(session: &mut Session, command: &PolicyCommand, order: AclOrder) -> Result<(), CliError> {
    match command {
        PolicyCommand::Token(command) => access::tokens(session, command).await,
        PolicyCommand::Role(command) => access::roles(session, command).await,
        PolicyCommand::Acl(command) => access::acls(session, command, order).await,
        PolicyCommand::Tenant(command) => tenant::run(session, command).await,
    }
}

fn completions(shell: clap_complete::Shell) -> Result<(), CliError> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Cli::command(), "concord", &mut script);
    let mut out = Out::new(Output::Table);
    out.bytes(&script)?;
    out.flush()
}

impl Command {
    fn client_args(&self) -> Option<&ClientArgs> {
        match self {
            Self::Start(_)
            | Self::Etcd
            | Self::Config(_)
            | Self::Cert(_)
            | Self::Recover(_)
            | Self::Doctor(_)
            | Self::Console(_)
            | Self::Serve(_)
            | Self::AcceptMove(_)
            | Self::Context(_)
            | Self::Completions { .. }
            | Self::Man { .. } => None,
            Self::Backup(command) => command.client_args(),
            Self::Ready(args) => Some(&args.client),
            Self::Top(args) => Some(&args.client),
            Self::Bench(args) => Some(&args.client),
            Self::Status(client)
            | Self::Members(client)
            | Self::Health(client)
            | Self::Whoami(client)
            | Self::Cluster(UnderCluster::Status(client) | UnderCluster::Members(client)) => Some(client),
            Self::Policy(command) | Self::Cluster(UnderCluster::Policy(command)) => Some(match command {
                PolicyCommand::Token(command) => command.client_args(),
                PolicyCommand::Role(command) => command.client_args(),
                PolicyCommand::Acl(command) => command.client_args(),
                PolicyCommand::Tenant(command) => command.client_args(),
            }),
            Self::CanI(args) => Some(&args.client),
            Self::ExplainAccess(args) => Some(&args.client),
            Self::Get(args) => Some(&args.client),
            Self::Put(args) => Some(&args.client),
            Self::PutMany(args) => Some(&args.client),
            Self::Export(args) => Some(&args.client),
            Self::Import(args) => Some(&args.client),
            Self::Diff(args) => Some(&args.client),
            Self::Txn(args) => Some(&args.client),
            Self::Delete(args) => Some(&args.client),
            Self::Touch(args) => Some(&args.client),
            Self::Incr(args) => Some(&args.client),
            Self::Ttl(args) => Some(&args.client),
            Self::Scan(args) => Some(&args.client),
            Self::History(args) => Some(&args.client),
            Self::Changes(args) => Some(&args.client),
            Self::Rollback(args) => Some(&args.client),
            Self::Revert(args) => Some(&args.client),
            Self::Watch(args) => Some(&args.client),
            Self::Run(args) => Some(&args.client),
            Self::Mirror(args) => Some(&args.client),
            Self::Lease(command) => Some(command.client_args()),
            Self::Query(args) => Some(&args.client),
            Self::Index(command) => Some(command.client_args()),
            Self::Lock(args) => Some(&args.client),
            Self::Election(command) => Some(command.client_args()),
            Self::Registry(command) => Some(command.client_args()),
            Self::Queue(command) => Some(command.client_args()),
            Self::Subscription(command) => Some(command.client_args()),
            Self::Audit(command) => Some(command.client_args()),
            Self::Cluster(
                UnderCluster::Keep { client, .. }
                | UnderCluster::Recover { client, .. }
                | UnderCluster::Choose { client, .. },
            ) => Some(client),
            Self::Cluster(UnderCluster::Change(command)) => Some(command.client_args()),
        }
    }
}
