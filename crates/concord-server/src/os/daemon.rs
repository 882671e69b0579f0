//! What a detached server needs from the system.

#[cfg(not(unix))]
pub(crate) use self::other::*;
#[cfg(unix)]
pub(crate) use self::unix::*;

/// Whether `concord serve` works on this system.
pub(crate) const IS_SUPPORTED: bool = cfg!(unix);

#[cfg(unix)]
mod unix {
    use std::fs::{self, File, Permissions};
    use std::io::{Error, ErrorKind, Result};
    use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
    use std::os::unix::process::CommandExt as _;
    use std::path::Path;
    use std::process::Command;

    use rustix::fs::{Access, Mode, OFlags};
    use rustix::process::{Pid, Resource, Rlimit, Signal, getrlimit, setrlimit};
    use tokio::signal::unix::{SignalKind, signal};

    /// Keeps the descriptors that this process has inherited from its children, except the standard ones. Keeps their
    /// exit codes too, which the system drops while SIGCHLD is ignored.
    pub(crate) fn prepare_for_child() {
        close_fds::set_fds_cloexec_threadsafe(3, &[]);
        // The handler stays after the end of the runtime.
        drop(with_runtime(async { signal(SignalKind::child()) }));
        // Root can do this for a server of another user.
        reset_priorities();
    }

    /// I35: leaves the session of the starter with the signals of its terminal, and lifts the limits that it may lift.
    pub(crate) fn leave_starter() {
        // This fails only for a process that has left already, and has replaced itself since.
        _ = rustix::process::setsid();
        for resource in [Resource::Cpu, Resource::Fsize, Resource::Data, Resource::As] {
            let maximum = getrlimit(resource).maximum;
            _ = setrlimit(
                resource,
                Rlimit {
                    current: maximum,
                    maximum,
                },
            );
        }
    }

    /// Takes back `nice` and `choom`. The system refuses the first to most users.
    fn reset_priorities() {
        const SCORE: &str = "/proc/self/oom_score_adj";
        if rustix::process::getpriority_process(None).is_ok_and(|nice| nice > 0) {
            _ = rustix::process::setpriority_process(None, 0);
        }
        if fs::read_to_string(SCORE).is_ok_and(|score| score.trim().parse().is_ok_and(|score: i32| score > 0))
        {
            drop(fs::write(SCORE, "0"));
        }
    }

    /// Returns the user and the group of the store, or of the empty directory, if this process is root and they are not.
    pub(crate) fn user_for(directory: &Path) -> Option<(u32, u32)> {
        let paths = [
            directory.join("program.json"),
            directory.join("identity"),
            directory.to_owned(),
        ];
        let found = paths.iter().find_map(|path| path.symlink_metadata().ok())?;
        (rustix::process::geteuid().is_root() && found.uid() != 0).then(|| (found.uid(), found.gid()))
    }

    pub(crate) fn run_as(command: &mut Command, (user, group): (u32, u32)) {
        command.uid(user).gid(group);
    }

    /// Runs a command in this process. Returns only if that fails.
    pub(crate) fn replace_process(command: &mut Command) -> Error {
        command.exec()
    }

    /// Creates a file that a server of another user can read.
    pub(crate) fn create_readable(name: &str) -> Result<File> {
        let file = File::create_new(name)?;
        // Some mounts have fixed permissions.
        drop(file.set_permissions(Permissions::from_mode(0o644)));
        Ok(file)
    }

    /// Replaces standard output and standard error, so that their readers see the end.
    pub(crate) fn close_output() -> Result<()> {
        let null = File::options().write(true).open("/dev/null")?;
        rustix::stdio::dup2_stderr(&null)?;
        Ok(rustix::stdio::dup2_stdout(&null)?)
    }

    /// Opens or creates a private file to append to it. Follows no link, because other users may write the directory.
    pub(crate) fn open_log(name: &str) -> Result<File> {
        let flags = OFlags::WRONLY
            | OFlags::CREATE
            | OFlags::APPEND
            | OFlags::NOFOLLOW
            | OFlags::NONBLOCK
            | OFlags::CLOEXEC;
        Ok(rustix::fs::open(name, flags, Mode::RUSR | Mode::WUSR)?.into())
    }

    /// Checks that a process listens on a socket. Returns its id, unless it runs in another container.
    pub(crate) fn listener_of(name: &str) -> Result<Option<u32>> {
        with_runtime(async {
            let stream = tokio::net::UnixStream::connect(name).await?;
            Ok(concord_kv::interface::directory::peer(&stream).and_then(|(_, process)| process))
        })
    }

    /// Asks the server of the working directory to outlast the command that has started it. Returns `false` if it ends already.
    pub(crate) fn ask_server_to_stay() -> bool {
        let stays = concord_kv::interface::directory::ask_server_to_stay(Path::new("."));
        with_runtime(async { Ok(stays.await) }).unwrap_or(true)
    }

    /// Checks that a path is a folder in which this process may create files.
    pub(crate) fn check_folder(path: &Path) -> Result<()> {
        if !path.is_dir() {
            return Err(ErrorKind::NotADirectory.into());
        }
        Ok(rustix::fs::access(path, Access::WRITE_OK | Access::EXEC_OK)?)
    }

    pub(crate) fn terminate(process: u32) -> Result<()> {
        let process = i32::try_from(process).ok().and_then(Pid::from_raw);
        Ok(rustix::process::kill_process(
            process.ok_or(ErrorKind::NotFound)?,
            Signal::TERM,
        )?)
    }

    /// The runtime of the server depends on settings, which are read later.
    fn with_runtime<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
        tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?
            .block_on(work)
    }
}

/// Nothing here is called, because [`IS_SUPPORTED`] is false.
#[cfg(not(unix))]
mod other {
    use std::fs::File;
    use std::io::{Error, ErrorKind::Unsupported, Result};
    use std::path::Path;
    use std::process::Command;

    pub(crate) const fn prepare_for_child() {}

    pub(crate) const fn leave_starter() {}

    pub(crate) const fn user_for(_: &Path) -> Option<(u32, u32)> {
        None
    }

    pub(crate) const fn run_as(_: &mut Command, _: (u32, u32)) {}

    pub(crate) fn replace_process(_: &mut Command) -> Error {
        Unsupported.into()
    }

    pub(crate) fn create_readable(_: &str) -> Result<File> {
        Err(Unsupported.into())
    }

    pub(crate) fn close_output() -> Result<()> {
        Err(Unsupported.into())
    }

    pub(crate) fn open_log(_: &str) -> Result<File> {
        Err(Unsupported.into())
    }

    pub(crate) fn listener_of(_: &str) -> Result<Option<u32>> {
        Err(Unsupported.into())
    }

    pub(crate) const fn ask_server_to_stay() -> bool {
        true
    }

    pub(crate) fn check_folder(_: &Path) -> Result<()> {
        Err(Unsupported.into())
    }

    pub(crate) fn terminate(_: u32) -> Result<()> {
        Err(Unsupported.into())
    }
}
