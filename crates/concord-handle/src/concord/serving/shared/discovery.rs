//! Discovers the owner of a directory for one handle. Without one, the handle becomes it, or reads the files.

use std::io;
use std::time::Duration;

use concord_node::config::Config;
use concord_node::directory::{
    Fingerprint, GuestDeclaration, HeldFile, Opener, Role, Survey, Time, check_other_views,
    lacking_safeguards,
};
use concord_node::{LocalNode, OpenError, OpenErrorKind};
use concord_remote::Link as _;
use concord_remote::socket::SocketLink;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};

use super::client::Client;
use super::directory::{self, Directory, Holder};
use super::{owner, unless_stopped};
use crate::error::ErrorKind;
use crate::limits::SETUP_READY_TIMEOUT;
use crate::os;

/// The first pause between two searches for the owner. Each further one is twice as long, up to the limit.
const PAUSE_FIRST: Duration = Duration::from_millis(2);
const PAUSE_LAST: Duration = Duration::from_millis(40);
/// The pause after a failed takeover or a refusal, in which other guests can take the lock.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(1);
/// How long a command or a small guest leaves the lock to programs, and how long a process that cannot own waits for one
/// that can.
const PROGRAMS_FIRST: Duration = Duration::from_secs(1);
/// The shortest wait for an owner. It needs a second to replace a socket that was deleted.
const OPEN_TIMEOUT_MIN: Duration = Duration::from_secs(3);
/// How long a new guest waits for the settings of an owner that has just begun to serve.
const RECORD_TIMEOUT: Duration = Duration::from_millis(500);

pub(super) struct Discovery {
    pub(super) directory: Directory,
    pub(super) link: SocketLink,
    pub(super) config: Config,
    /// The role at the start, also after a takeover.
    role: Role,
    /// [`Opener::Program`] also after a takeover.
    pub(super) opener: Opener,
    /// `None` if this process cannot start `concord serve`.
    pub(super) client: Option<Client>,
    /// The declaration of a program, while it is a guest.
    pub(super) declaration: Mutex<Option<HeldFile>>,
}

pub(super) enum Found {
    /// The connection to another process.
    Owner(os::Stream),
    /// This process has taken the lock.
    Node(LocalNode),
    /// This process has loaded the files that had this fingerprint.
    Reader(LocalNode, Fingerprint, Box<Survey>),
}

/// Why an attempt has found nothing.
enum Miss {
    /// Another process has the lock, or has changed the files.
    Busy,
    /// This process may not do what it wants. Another one may still become the owner.
    Unable(OpenError),
    Failed(OpenError),
}

impl From<OpenError> for Miss {
    fn from(error: OpenError) -> Self {
        Self::Failed(error)
    }
}

impl Discovery {
    pub(super) fn new(
        directory: Directory,
        mut config: Config,
        opener: Opener,
        client: Option<Client>,
    ) -> Self {
        // The working directory may change while the handle lives.
        directory.path().clone_into(&mut config.data_dir);
        Self {
            directory,
            link: SocketLink::default(),
            role: Role::of(&config, opener),
            config,
            opener,
            client,
            declaration: Mutex::default(),
        }
    }

    /// Returns the client, if this command needs `concord serve` now.
    pub(super) fn needed_client(&self) -> Option<&Client> {
        let client = self.client.as_ref()?;
        self.survey(false).needs_server().then_some(client)
    }

    /// Starts the server that this command needs. This comes first, because a start may take longer than the timeout.
    pub(super) async fn start_server(&self) -> Result<(), OpenError> {
        // Any owner can answer a command. Only `health` must also find out whether other clients can connect.
        if self.opener != Opener::Health && self.directory.holder() != Holder::None {
            return Ok(());
        }
        let Some(client) = self.needed_client() else {
            return Ok(());
        };
        match client.reach(self.directory.path()).await {
            Err(error) if self.opener == Opener::Command => Err(error),
            // Any other command still reads the store, and reports the cause.
            Ok(()) | Err(_) => Ok(()),
        }
    }

    /// Leaves a directory without an owner to `concord serve`, if this command is its client. Returns `Ok` if the command
    /// continues by itself: it is no client, or it only reads because no server starts.
    async fn leave_to_server(&self, survey: &mut Survey, is_takeover: bool) -> Result<(), Miss> {
        let Some(client) = &self.client else {
            return Ok(());
        };
        if !survey.needs_server() {
            return Ok(());
        }
        // The start has failed a moment ago. A second one would only wait for a service again.
        if !is_takeover && let Some(Err(cause)) = client.reached() {
            survey.read_without_server(&cause);
            return Ok(());
        }
        match client.reach(self.directory.path()).await {
            Ok(()) => Err(Miss::Busy),
            Err(error) if self.opener == Opener::Command => Err(Miss::Failed(error)),
            Err(error) => {
                survey.read_without_server(&error.to_string());
                Ok(())
            }
        }
    }

    /// Connects to the owner. Waits for as long as that is paused. An `Err` within is its refusal.
    async fn connect(&self, is_takeover: bool) -> io::Result<Result<os::Stream, OpenError>> {
        self.link.set_peer(self.directory.describe_owner(None));
        let mut stream = os::connect(self.directory.path(), directory::SOCKET).await?;
        let process = os::peer(&stream).and_then(|(_, process)| process);
        self.link.set_peer(self.directory.describe_owner(process));
        // I34: the server with `concord.toml` has a declaration, so a command hands over to it as well.
        let has_claim = !self.role.stands_in() || (self.role.is_server() && self.config.declares());
        let survey = has_claim.then(|| self.survey(is_takeover));
        // This comes before the greeting, so the owner continues, and the directory gets no file.
        if let Some(Err(refusal)) = survey.as_ref().map(Survey::check_groups) {
            return Ok(Err(self.directory.refusal(refusal, false)));
        }
        let can_own = survey.is_some_and(|survey| survey.to_own().is_ok());
        if !self.role.stands_in() && self.declaration.lock().is_none() {
            *self.declaration.lock() = GuestDeclaration::show(&self.config);
        }
        let greeted = self.link.greet(&mut stream, can_own).await?;
        let greeted = greeted.map_err(|refusal| {
            let kind = match refusal.kind() == ErrorKind::Unsupported {
                true => OpenErrorKind::NewerVersion,
                false => OpenErrorKind::InUse,
            };
            self.directory.error(kind, refusal.message())
        });
        Ok(greeted.and_then(|()| self.check_owner(process)).map(|()| stream))
    }

    /// I34: the member of a cluster is never the guest of a store outside its cluster.
    fn check_owner(&self, process: Option<u32>) -> Result<(), OpenError> {
        let setting = self.config.cluster_setting().filter(|_| !self.role.stands_in());
        let Some(setting) = setting.filter(|_| !self.directory.record().is_member) else {
            return Ok(());
        };
        if let Err(refusal) = self.survey(false).to_own() {
            return Err(self.directory.refusal(refusal, false));
        }
        let reason = format!(
            "this process has {setting}, but {} runs outside any cluster, and does not hand over: stop it, or give it the \
             same settings",
            self.directory.describe_owner(process)
        );
        Err(self.directory.error(OpenErrorKind::Refused, reason))
    }

    /// I34: a guest names each of its safeguards that the owner lacks. The health check of the owner does so too.
    pub(super) async fn report_lacking(&self) {
        if self.role.stands_in() {
            return;
        }
        let deadline = Instant::now() + RECORD_TIMEOUT;
        while self.config.declares() && Instant::now() < deadline {
            match lacking_safeguards(&self.config) {
                None => sleep(PAUSE_LAST).await,
                Some(lacking) if lacking.is_empty() => return,
                Some(lacking) => {
                    let (lacking, owner) = (lacking.join(", "), self.link.peer().unwrap_or_default());
                    return tracing::warn!(
                        "this process declares {lacking}, but is a guest, and {owner} runs without that: restart that \
                         process, or give it the same settings"
                    );
                }
            }
        }
    }

    /// Looks at the directory. `is_takeover` says that this handle has been a guest.
    pub(super) fn survey(&self, is_takeover: bool) -> Survey {
        let opener = match self.role.stands_in() || !is_takeover {
            true => self.opener,
            false => Opener::Guest,
        };
        self.directory.survey(&self.config, opener)
    }

    /// Returns the state that this process reads. `None`: it becomes the owner.
    fn way(&self, survey: &Survey, is_takeover: bool) -> Result<Option<Time>, Miss> {
        let may_create = !self.role.stands_in() || (self.role == Role::StandIn && !is_takeover);
        if !survey.has_store() && !may_create {
            return Err(Miss::Unable(self.directory.no_store()));
        }
        let (way, can_read) = (
            survey.reads_at(),
            !self.role.stands_in() || survey.check_read().is_ok(),
        );
        way.map_err(|refusal| Miss::Unable(self.directory.refusal(refusal, can_read)))
    }

    /// Becomes the owner, or loads the store to read it.
    async fn attempt(&self, is_takeover: bool) -> Result<Found, Miss> {
        let fingerprint = Fingerprint::of(self.directory.path());
        let mut survey = self.survey(is_takeover);
        if self.role.stands_in() {
            // Nothing below may change the files of a running node.
            match self.directory.holder() {
                Holder::None => {}
                Holder::Owner => return Err(Miss::Busy),
                Holder::Unshared => return Err(Miss::Unable(self.directory.unshared())),
            }
        }
        self.leave_to_server(&mut survey, is_takeover).await?;
        if let Some(time) = self.way(&survey, is_takeover)? {
            let node = self.read(&mut survey, time, &fingerprint).await?;
            return Ok(Found::Reader(node, fingerprint, Box::new(survey)));
        }
        if self.role.stands_in() && survey.has_store() && !survey.knows_members() {
            // The directory of an earlier release may belong to a member, whose files must stay as they are.
            let node = self.read(&mut survey, Time::Stored, &fingerprint).await?;
            drop(node.shutdown().await);
        }
        if self.directory.holder() == Holder::None {
            check_other_views(self.directory.path(), true).await?;
        }
        let lock = self.directory.lock()?.ok_or(Miss::Busy)?;
        // A program may have run since the first look.
        let survey = self.survey(is_takeover);
        let config = survey
            .to_own()
            .map_err(|it| Miss::Unable(self.directory.refusal(it, true)))?;
        let handover = owner::handover(config, self.role);
        self.declaration.lock().take();
        Ok(Found::Node(owner::open(survey, self.role, handover, lock).await?))
    }

    /// Loads the store, and checks the decision with what it shows.
    async fn read(
        &self,
        survey: &mut Survey,
        time: Time,
        fingerprint: &Fingerprint,
    ) -> Result<LocalNode, Miss> {
        check_other_views(self.directory.path(), false).await?;
        let (node, checked) = match survey.read(time, self.config.memory_bytes).await {
            _ if !fingerprint.is_current() => return Err(Miss::Busy),
            read => (read?, self.way(survey, true)),
        };
        checked.map(|_| node)
    }

    /// Finds the owner, or becomes it, within a limited time.
    pub(super) async fn first(&self) -> Result<Found, OpenError> {
        let (began, mut pause) = (Instant::now(), PAUSE_FIRST);
        let open_timeout = self.config.request_timeout.max(OPEN_TIMEOUT_MIN);
        let mut deadline = began + open_timeout;
        loop {
            let failure = match timeout_at(deadline, self.connect(false)).await {
                Ok(Ok(greeted)) => return greeted.map(Found::Owner),
                Ok(Err(failure)) => failure,
                Err(_) => {
                    let (owner, seconds) = (self.link.peer().unwrap_or_default(), open_timeout.as_secs());
                    let reason =
                        format!("{owner} has not answered for {seconds} s: resume or stop that process");
                    return Err(self.directory.error(OpenErrorKind::InUse, reason));
                }
            };
            let tried_at = Instant::now();
            let unable = match self.attempt(false).await {
                Ok(found) => return Ok(found),
                Err(Miss::Failed(error)) => return Err(error),
                Err(Miss::Unable(error)) => Some(error),
                Err(Miss::Busy) => None,
            };
            let is_denied = failure.kind() == io::ErrorKind::PermissionDenied;
            let is_late = began.elapsed() >= PROGRAMS_FIRST;
            if self.directory.is_starting() && began.elapsed() < SETUP_READY_TIMEOUT {
                // It may replay a long log.
                deadline = Instant::now() + open_timeout;
            } else if is_denied && is_late && self.directory.may_have_owner() {
                return Err(self.directory.denied(&failure));
            } else if let Some(unable) = unable.filter(|_| is_late) {
                return Err(unable);
            } else if began.elapsed() < SETUP_READY_TIMEOUT {
                // A load that a starting program has outdated does not count.
                deadline += tried_at.elapsed();
            }
            if Instant::now() + 2 * PAUSE_LAST >= deadline {
                return Err(self.directory.unreachable(&failure));
            }
            sleep(pause).await;
            pause = (pause * 2).min(PAUSE_LAST);
        }
    }

    /// Finds the next owner, or becomes it. `None`: the handle has ended. A node that has begun to open is not abandoned.
    ///
    /// # Errors
    ///
    /// If a command can no longer follow the directory, because a program keeps it to itself.
    pub(super) async fn next(
        &self,
        must_stop: &mut watch::Receiver<bool>,
    ) -> Result<Option<Found>, OpenError> {
        let (began, mut pause, mut reported) = (Instant::now(), PAUSE_FIRST, String::new());
        let lets_others_first = self.role.stands_in() || self.survey(true).is_small();
        loop {
            let Some(connected) = unless_stopped(must_stop, self.connect(true)).await else {
                return Ok(None);
            };
            let found = match connected {
                Ok(greeted) => greeted.map(Found::Owner).map_err(Miss::Failed),
                Err(_) if lets_others_first && began.elapsed() < PROGRAMS_FIRST => Err(Miss::Busy),
                Err(_) => self.attempt(true).await,
            };
            pause = match found {
                Ok(found) => return Ok(Some(found)),
                Err(Miss::Busy) => (pause * 2).min(PAUSE_LAST),
                Err(Miss::Unable(error)) if self.opener.follows() && error.kind() == OpenErrorKind::InUse => {
                    return Err(error);
                }
                Err(Miss::Unable(error)) => {
                    self.report(&error, &mut reported);
                    (pause * 2).min(PAUSE_LAST)
                }
                Err(Miss::Failed(error)) => {
                    self.report(&error, &mut reported);
                    PAUSE_AFTER_FAILURE
                }
            };
            if unless_stopped(must_stop, sleep(pause)).await.is_none() {
                return Ok(None);
            }
        }
    }

    /// Puts the reason for which this guest has no owner into the errors of its calls, and logs a new one.
    fn report(&self, error: &OpenError, reported: &mut String) {
        let reason = format!("{error:?}");
        self.link.set_peer(format!("the guest has no owner ({reason})"));
        if *reported != reason {
            tracing::warn!(%reason, "this guest has no owner, and waits for one");
            *reported = reason;
        }
    }
}
