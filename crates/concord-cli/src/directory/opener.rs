//! Which commands only read. With `--dir` and no owner, these change no file.
//!
//! A command that is not named here may write. A reader refuses every change, so a wrong entry loses no write.

use concord_kv::interface::directory::Opener;

use crate::args::{
    AclCommand, BackupCommand, ClusterCommand, Command, Consistency, ElectionCommand, IndexCommand,
    LeaseCommand, PolicyCommand, QueueCommand, ReadArgs, RegistryCommand, RoleCommand, SubscriptionCommand,
    TenantCommand, TokenCommand, UnderCluster,
};

const READ: Opener = Opener::Read { accepts_old: false };
const READ_PAST: Opener = Opener::ReadPast { accepts_old: false };

/// Returns whether a command may need the archive.
pub(super) fn reads_past(command: &Command) -> bool {
    read_args(command).is_some_and(is_past)
        || matches!(
            command,
            Command::History(_) | Command::Changes(_) | Command::Diff(_)
        )
        || matches!(command, Command::Export(args) if args.revision.is_some() || args.at.is_some())
}

/// Returns whether a command uses the location of the backups.
pub(super) fn uses_backups(command: &Command) -> bool {
    matches!(
        command,
        Command::Backup(BackupCommand::List(_) | BackupCommand::Cleanup(_))
    ) || matches!(command, Command::Backup(BackupCommand::Create(args)) if args.to.is_none())
}

const fn is_past(read: &ReadArgs) -> bool {
    read.revision.is_some() || read.at.is_some()
}

fn read_args(command: &Command) -> Option<&ReadArgs> {
    if let Command::Get(args) = command {
        Some(&args.read)
    } else if let Command::Scan(args) = command {
        Some(&args.read)
    } else if let Command::Query(args) = command {
        Some(&args.read)
    } else if let Command::Index(IndexCommand::Lookup(args)) = command {
        Some(&args.read)
    } else {
        None
    }
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "a new command may write until it is named here"
)]
pub(crate) fn opener_of(command: &Command) -> Opener {
    if let Some(read) = read_args(command) {
        let accepts_old = read.consistency == Some(Consistency::Eventual) && read.max_staleness.is_none();
        return match is_past(read) {
            true => Opener::ReadPast { accepts_old },
            false => Opener::Read { accepts_old },
        };
    }
    match command {
        Command::Health(_) => Opener::Health,
        Command::Status(_)
        | Command::Ready(_)
        | Command::Members(_)
        | Command::Top(_)
        | Command::Audit(_)
        | Command::Backup(BackupCommand::List(_))
        | Command::Cluster(UnderCluster::Status(_) | UnderCluster::Members(_)) => Opener::Inspect,
        Command::Mirror(args) if args.once => READ,
        Command::Watch(_)
        | Command::Mirror(_)
        | Command::Election(ElectionCommand::Observe { .. })
        | Command::Registry(RegistryCommand::Watch { .. }) => Opener::Follow,
        Command::Backup(BackupCommand::Create(args)) if args.to.is_some() => Opener::Backup {
            accepts_old: args.consistency == Some(Consistency::Eventual),
        },
        Command::Export(args) if args.revision.is_some() || args.at.is_some() => READ_PAST,
        Command::Diff(_) => READ_PAST,
        Command::Export(_)
        | Command::Run(_)
        | Command::Ttl(_)
        | Command::History(_)
        | Command::Changes(_)
        | Command::Whoami(_)
        | Command::CanI(_)
        | Command::ExplainAccess(_)
        | Command::Lease(LeaseCommand::Info { .. } | LeaseCommand::List { .. })
        | Command::Index(IndexCommand::List(_) | IndexCommand::Show { .. })
        | Command::Election(ElectionCommand::Leader { .. } | ElectionCommand::List { .. })
        | Command::Registry(RegistryCommand::List { .. })
        | Command::Queue(
            QueueCommand::List { .. }
            | QueueCommand::Dead { .. }
            | QueueCommand::Jobs { .. }
            | QueueCommand::Show(_)
            | QueueCommand::Schedules(_),
        )
        | Command::Subscription(SubscriptionCommand::List(_) | SubscriptionCommand::Show(_))
        | Command::Cluster(UnderCluster::Change(
            ClusterCommand::Voters { number: None, .. }
            | ClusterCommand::Limit { limit: None, .. }
            | ClusterCommand::Settings { change: None, .. },
        )) => READ,
        Command::Lock(args) if args.name == "list" && args.command.is_empty() => READ,
        Command::Import(args) if args.dry_run => READ,
        Command::Backup(BackupCommand::Cleanup(args)) if args.dry_run => READ,
        Command::Policy(command) | Command::Cluster(UnderCluster::Policy(command)) if only_reads(command) => {
            READ
        }
        _ => Opener::Command,
    }
}

const fn only_reads(command: &PolicyCommand) -> bool {
    matches!(
        command,
        PolicyCommand::Token(TokenCommand::Generate(_) | TokenCommand::List(_) | TokenCommand::Show(_))
            | PolicyCommand::Role(RoleCommand::List(_) | RoleCommand::Show(_))
            | PolicyCommand::Acl(AclCommand::List { .. })
            | PolicyCommand::Tenant(
                TenantCommand::List(_)
                    | TenantCommand::Show(_)
                    | TenantCommand::Usage(_)
                    | TenantCommand::Export { .. }
            )
    )
}
