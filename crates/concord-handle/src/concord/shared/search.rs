//! The search of one handle for the owner of its directory. Without one, the handle becomes it, or reads the files.

use std::io;
use std::time::Duration;

use concord_node::config::Config;
use concord_node::directory::{Fingerprint, Opener, Survey, Time, check_other_views};
use concord_node::{LocalNode, OpenError, OpenErrorKind};
use concord_remote::Link as _;
use concord_remote::socket::SocketLink;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};

use super::command::Way;
use super::directory::{self, Directory, Holder};
use super::{Role, owner, unless_stopped};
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

pub(super) struct Search {
    pub(super) directory: Directory,
    pub(super) link: SocketLink,
    pub(super) config: Config,
    pub(super) role: Role,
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

impl Search {
    pub(super) fn new(directory: Directory, mut config: Config, role: Role) -> Self {
        // The working directory may change while the handle lives.
        directory.path().clone_into(&mut config.data_dir);
        Self {
            directory,
            link: SocketLink::default(),
            config,
            role,
        }
    }

    /// Connects to the owner. Waits for as long as that is paused. An `Err` within is its refusal.
    async fn connect(&self, is_takeover: bool) -> io::Result<Result<os::Stream, OpenError>> {
        self.link.set_peer(self.directory.describe_owner(None));
        let mut stream = os::connect(self.directory.path(), directory::SOCKET).await?;
        let process = os::peer(&stream).and_then(|(_, process)| process);
        self.link.set_peer(self.directory.describe_owner(process));
        let can_own = self.role == Role::Program && self.survey(is_takeover).to_own().is_ok();
        let greeted = self.link.greet(&mut stream, can_own).await?;
        Ok(greeted.map(|()| stream).map_err(|refusal| {
            let kind = match refusal.kind() == ErrorKind::Unsupported {
                true => OpenErrorKind::NewerVersion,
                false => OpenErrorKind::InUse,
            };
            self.directory.error(kind, refusal.message())
        }))
    }

    /// Looks at the directory. `is_takeover` says that this handle has been a guest.
    pub(super) fn survey(&self, is_takeover: bool) -> Survey {
        let opener = match self.role {
            Role::Program if is_takeover => Opener::Guest,
            Role::Program => Opener::Program,
            Role::Command(_) => Opener::Command,
        };
        self.directory.survey(&self.config, opener)
    }

    fn way(&self, survey: &Survey) -> Result<Way, Miss> {
        let way = match self.role {
            Role::Program => survey.to_own().map(|_| Way::Own),
            Role::Command(_) if !survey.has_store() => return Err(Miss::Unable(self.directory.no_store())),
            Role::Command(intent) => intent.way(survey),
        };
        let can_read = self.role == Role::Program || survey.check_read().is_ok();
        way.map_err(|refusal| Miss::Unable(self.directory.refusal(refusal, can_read)))
    }

    /// Becomes the owner, or loads the store to read it.
    async fn attempt(&self, is_takeover: bool) -> Result<Found, Miss> {
        let fingerprint = Fingerprint::of(self.directory.path());
        let mut survey = self.survey(is_takeover);
        if self.role != Role::Program {
            // Nothing below may change the files of a running node.
            match self.directory.holder() {
                Holder::None => {}
                Holder::Owner => return Err(Miss::Busy),
                Holder::Unshared => return Err(Miss::Unable(self.directory.unshared())),
            }
        }
        let way = self.way(&survey)?;
        if let Way::Read(time) = way {
            let node = self.read(&mut survey, time, &fingerprint).await?;
            return Ok(Found::Reader(node, fingerprint, Box::new(survey)));
        }
        if self.role != Role::Program && !survey.knows_members() {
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
        Ok(Found::Node(owner::open(config, self.role, lock).await?))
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
            read => (read?, self.way(survey)),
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
        let lets_others_first = self.role != Role::Program || self.survey(true).is_small();
        loop {
            let Some(connected) = unless_stopped(must_stop, self.connect(true)).await else {
                return Ok(None);
            };
            let found = match connected {
                Ok(greeted) => greeted.map(Found::Owner).map_err(Miss::Failed),
                Err(_) if lets_others_first && began.elapsed() < PROGRAMS_FIRST => Err(Miss::Busy),
                Err(_) => self.attempt(true).await,
            };
            let follows = matches!(self.role, Role::Command(intent) if intent.follows());
            pause = match found {
                Ok(found) => return Ok(Some(found)),
                Err(Miss::Busy) => (pause * 2).min(PAUSE_LAST),
                Err(Miss::Unable(error)) if follows && error.kind() == OpenErrorKind::InUse => {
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

    /// Returns what the user of a command must know about what it has found.
    pub(super) fn notes(&self, found: &Found) -> Vec<String> {
        match (self.role, found) {
            (Role::Command(intent), Found::Reader(_, _, survey)) => intent.notes(survey),
            _ => Vec::new(),
        }
    }
}
