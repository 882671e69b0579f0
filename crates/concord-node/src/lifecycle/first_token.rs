//! Protects the cluster, and creates the first token, which has all rights.
//!
//! One write records that a member has run with `auth.mode = "on"`, and creates the token if no other one can administer the
//! cluster. Nothing undoes that record, so no later start revives a revoked secret. Only [`Config::recover_root`] creates the
//! token again. Not here: the effect of the record (`requests::authorizer`).
//!
//! The secret is determined before the node starts. A file that cannot be written is therefore reported before a token
//! with an unknown secret exists. A generated secret is returned to one caller, or saved just before its token is created.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use concord_auth::policy::{Lifetime, NewToken};
use concord_auth::token::{ENTROPY_BYTES, Secret, TokenHash, TokenId};
use concord_auth::{BuiltinRole, Name, Permissions, Policy, PolicyError};
use concord_core::ids::Timestamp;
use concord_core::{PolicyChange, ReadView};
use concord_input::secret::read_credential;
use concord_input::value::{Origin, clean};
use concord_raft::os::OsDisk;
use concord_raft::ports::{Disk as _, OpenMode};
use concord_raft::{ReadConsistency, StopReason};
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::configuration::config::{AuthMode, Config, ConfigError, RootToken};
use crate::error::{Error, ErrorKind};
use crate::lifecycle::local::WeakNode;
use crate::limits::BOOTSTRAP_PAUSE;
use crate::requests::authorizer::Caller;
use crate::requests::compression::blocking;
use crate::requests::service::{self, Service};

/// The name of the first token.
const ROOT: &str = "root";

/// The names of the two sources of the secret, for errors.
const GIVEN: &str = "root_token";
const FILE: &str = "auth.root_token_file";

/// The timeout of one attempt.
const PATIENCE: Duration = Duration::from_secs(5);

/// What a node reports of a protected cluster without an administrator.
pub(crate) const NO_ADMINISTRATOR: &str = "no valid token can administer the cluster";
/// What an operator does then.
pub(crate) const RECOVER_ROOT: &str =
    "start one node once with auth.recover_root = true and a new root token";

/// What an attempt to create the token has found or done.
enum Attempt {
    /// The secret is a token. `None`: it had its rights before.
    Made(Option<Raised>),
    /// The secret is no token, and others can administer the cluster.
    OtherAdministrators,
    /// The secret is no token, and no other one can administer the cluster.
    NoAdministrator,
}

/// A token that has got the rights of an administrator.
struct Raised {
    id: TokenId,
    name: Option<Name>,
    /// Whether the cluster did not know the secret. It may have been revoked.
    is_new: bool,
}

/// The secret of the first token, if the node is to create one.
#[derive(Debug)]
pub(crate) struct Root {
    secret: Secret,
    /// Whether the secret was generated at this start.
    is_drawn: bool,
    /// The file that gets a generated secret, if no caller does.
    saved_in: Option<PathBuf>,
    /// Whether that file has this secret.
    is_saved: bool,
    /// Whether the node records that its cluster is protected. A stand-in does not. The directory may still name the tokens of
    /// an earlier program, although its application now runs open, and the record would lock all of its clients out.
    is_protecting: bool,
    /// Whether to create the token although others can administer the cluster.
    is_recovery: bool,
}

impl Root {
    /// Determines the secret. Reads or writes the configured file, if there is one.
    pub(crate) fn settle(config: &Config) -> Result<Option<Self>, ConfigError> {
        if config.auth != AuthMode::On && !config.recover_root {
            return Ok(None);
        }
        let (secret, is_drawn) = match &config.root_token {
            None | Some(RootToken::Saved) => (draw()?, true),
            Some(RootToken::Given(secret)) => (parse(secret.expose(), GIVEN)?, false),
            Some(RootToken::File(path)) => (in_file(path)?, false),
        };
        let is_to_save = config.root_token == Some(RootToken::Saved);
        Ok(Some(Self {
            secret,
            is_drawn,
            saved_in: is_to_save.then(|| config.data_dir.join(RootToken::SAVED_IN)),
            is_saved: false,
            is_protecting: config.auth == AuthMode::On && !config.run_mode.inherits_auth,
            is_recovery: config.recover_root,
        }))
    }

    pub(crate) fn hash(&self) -> TokenHash {
        self.secret.hash()
    }

    /// Protects the cluster as soon as the node can, and each cluster that the node enters later. Ends with the node.
    pub(crate) async fn make(mut self, weak: WeakNode, made: oneshot::Sender<Option<Secret>>) {
        let mut made = Some(made);
        while let Some(concord) = weak.upgrade() {
            if concord.running().is_stopped() || concord.stopped().borrow().is_some() {
                return;
            }
            let mut stopped = concord.service().node().stopped();
            let attempt = match self.attempt(concord.service()).await {
                Ok(attempt) => attempt,
                Err(error) => {
                    tracing::debug!(%error, "cannot create the root token now, trying again");
                    drop(concord);
                    tokio::time::sleep(BOOTSTRAP_PAUSE).await;
                    continue;
                }
            };
            self.report(&attempt);
            concord.running().root_is_there();
            let is_shown = matches!(attempt, Attempt::Made(_)) && self.is_drawn && self.saved_in.is_none();
            if let Some(made) = made.take() {
                // Fails only if the caller that waited for the secret has gone. The secret is then lost.
                let _ = made.send(is_shown.then(|| self.secret.clone()));
            }
            // The recovery applies to this start, and not to a restart within the process.
            self.is_recovery = false;
            drop(concord);
            drop(stopped.wait_for(Option::is_some).await);
            if !self.is_protecting || !matches!(*stopped.borrow(), Some(StopReason::Restart { .. })) {
                return;
            }
            tokio::time::sleep(BOOTSTRAP_PAUSE).await;
        }
    }

    /// Tells the operator what has become of the secret.
    fn report(&mut self, attempt: &Attempt) {
        match attempt {
            Attempt::Made(Some(raised)) => self.warn_of(raised),
            Attempt::OtherAdministrators if !self.is_drawn => tracing::warn!(
                "the configured root token is not a token of this cluster, which has other administrators: use the token \
                 of an administrator, and remove the configured one from all nodes if it was revoked"
            ),
            Attempt::NoAdministrator => tracing::warn!("{NO_ADMINISTRATOR}: {RECOVER_ROOT}"),
            Attempt::Made(None) | Attempt::OtherAdministrators => {}
        }
        self.report_file(matches!(attempt, Attempt::Made(_)));
        self.is_saved = false;
    }

    /// Logs that a recovery has given a configured secret all rights. An operator may have revoked it on purpose.
    fn warn_of(&self, Raised { id, name, is_new }: &Raised) {
        if !self.is_recovery || self.is_drawn {
            return;
        }
        let name = name.as_ref().map(Name::as_str);
        if *is_new {
            tracing::warn!(
                token = %id,
                name,
                "auth.recover_root made the configured secret a token with all rights; if the secret was revoked \
                 before, it is valid again: revoke this token if that was not intended"
            );
        } else {
            tracing::warn!(token = %id, name, "auth.recover_root gave this token the role admin");
        }
    }

    /// Names the file with the secret, or removes it if another node has created the first token meanwhile.
    fn report_file(&self, is_made: bool) {
        let Some(path) = self.saved_in.as_ref().filter(|_| self.is_saved) else {
            return;
        };
        if is_made {
            tracing::info!(file = %path.display(), "the root token is in this file: keep it safe, and delete the file");
        } else if let Err(error) = fs::remove_file(path) {
            tracing::warn!(file = %path.display(), %error, "cannot remove this file, whose secret is no token");
        }
    }

    /// Tries once to protect the cluster and to create the token.
    async fn attempt(&mut self, service: &Service) -> Result<Attempt, Error> {
        // The file may have the token of an earlier start, which must stay unless this start creates one.
        if let Some(path) = self.saved_in.clone().filter(|_| !self.is_saved)
            && self.is_due_now(service).await?
        {
            save(path, self.secret.clone()).await?;
            self.is_saved = true;
        }
        let plan = |policy: &Policy<&ReadView>, now| self.plan(policy, now);
        let (attempt, _) = service.change_policy(&Caller::Embedder, plan, PATIENCE).await?;
        Ok(attempt)
    }

    async fn is_due_now(&self, service: &Service) -> Result<bool, Error> {
        let deadline = Instant::now() + PATIENCE;
        let latest = service.node().read(ReadConsistency::Leader, deadline).await?;
        Ok(self.is_due(&Policy::of(&latest.view), service.present(&latest.view))?)
    }

    /// Returns whether the next write of this node creates the token.
    fn is_due(&self, policy: &Policy<&ReadView>, now: Timestamp) -> Result<bool, PolicyError> {
        Ok(self.is_recovery || (self.protects(policy) && !policy.has_administrator(now)?))
    }

    fn protects(&self, policy: &Policy<&ReadView>) -> bool {
        self.is_protecting && !policy.is_protected()
    }

    /// Returns the one write that protects the cluster and creates the token, as far as these are due.
    fn plan(
        &self,
        policy: &Policy<&ReadView>,
        now: Timestamp,
    ) -> Result<(PolicyChange, Attempt), PolicyError> {
        let mut change = match self.protects(policy) {
            true => policy.protect(),
            false => PolicyChange::new(policy.revision(), Vec::new()),
        };
        let hash = self.secret.hash();
        // No user would get a secret that is not in its file.
        let is_known = self.saved_in.is_none() || self.is_saved;
        if !is_known || !self.is_due(policy, now)? {
            let attempt = match policy.has_administrator(now)? {
                false => Attempt::NoAdministrator,
                true if policy.recognize(&hash, now).is_ok() => Attempt::Made(None),
                true => Attempt::OtherAdministrators,
            };
            return Ok((change, attempt));
        }
        let admin = Name::new(BuiltinRole::Admin.name())?;
        if let Ok(known) = policy.token(hash.id()) {
            let edits = policy.grant_role(known.id, &admin)?;
            let raised = (!edits.is_empty()).then_some(Raised {
                id: known.id,
                name: known.name,
                is_new: false,
            });
            change.edits.extend(edits);
            return Ok((change, Attempt::Made(raised)));
        }
        // Tokens may exist from a time in which authentication was off.
        let name = Name::new(ROOT)?;
        let is_free = policy.token_named(&name).is_err();
        let token = NewToken {
            hash,
            name: is_free.then_some(name),
            lifetime: Lifetime {
                now,
                expires_at: None,
            },
            permissions: Permissions::NONE,
            roles: vec![admin],
        };
        change.edits.extend(policy.create_token(&token)?);
        let raised = Raised {
            id: hash.id(),
            name: token.name,
            is_new: true,
        };
        Ok((change, Attempt::Made(Some(raised))))
    }
}

/// Replaces the file with a generated secret, atomically and durably. Pauses after a failure, which it logs.
async fn save(path: PathBuf, secret: Secret) -> Result<(), Error> {
    let file = path.display().to_string();
    let replace = move || {
        let temporary = path.with_extension("tmp");
        // An interrupted write may have left it.
        drop(fs::remove_file(&temporary));
        write(&temporary, &secret)?;
        fs::rename(&temporary, &path)?;
        OsDisk.sync_dir(path.parent().unwrap_or(Path::new(".")))
    };
    let Err(error) = blocking(replace).await? else {
        return Ok(());
    };
    tracing::error!(file, %error, "cannot write the root token, so the node does not create it yet");
    tokio::time::sleep(PATIENCE).await;
    Err(Error::new(ErrorKind::NotReady, "the root token is not saved"))
}

/// Checks that the configured secret is a valid token, and that the configured file contains one or can be created.
/// Writes nothing.
///
/// # Errors
///
/// Names the invalid setting.
pub fn check(config: &Config) -> Result<(), ConfigError> {
    if config.auth != AuthMode::On && !config.recover_root {
        return Ok(());
    }
    let path = match &config.root_token {
        None | Some(RootToken::Saved) => return Ok(()),
        Some(RootToken::Given(secret)) => return parse(secret.expose(), GIVEN).map(|_| ()),
        Some(RootToken::File(path)) => path,
    };
    if path.exists() {
        return in_file(path).map(|_| ());
    }
    let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    let directory = directory.unwrap_or(Path::new("."));
    crate::os::check_writable(directory).map_err(|error| {
        let (path, directory) = (path.display(), directory.display());
        let reason =
            format!("names {path}, which does not exist and cannot be created in {directory}: {error}");
        ConfigError::invalid(FILE, reason)
    })
}

fn draw() -> Result<Secret, ConfigError> {
    let entropy = service::random::<ENTROPY_BYTES>()
        .map_err(|error| ConfigError::invalid("auth.mode", error.to_string()))?;
    Ok(Secret::from_entropy(&entropy))
}

fn parse(text: &str, setting: &str) -> Result<Secret, ConfigError> {
    let wrong = "must contain a token: `sk_concord_` and 43 characters of URL-safe base64";
    Secret::parse(clean(text, Origin::Other)).map_err(|_| ConfigError::invalid(setting, wrong))
}

fn in_file(path: &Path) -> Result<Secret, ConfigError> {
    let unreadable = |source| ConfigError::Unreadable {
        path: path.to_owned(),
        source,
    };
    match read_credential(path) {
        Ok(text) => parse(&text, FILE),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let secret = draw()?;
            write(path, &secret).map_err(unreadable)?;
            Ok(secret)
        }
        Err(error) => Err(unreadable(error)),
    }
}

/// Writes the secret to the file and syncs it. Only the owner of the file can read it.
fn write(path: &Path, secret: &Secret) -> io::Result<()> {
    let (file, text) = (OsDisk.open(path, OpenMode::Create)?, secret.expose());
    file.write_all_at(text.as_bytes(), 0)?;
    file.write_all_at(b"\n", text.len() as u64)?;
    file.sync_data()
}
