//! Creates the first token, which has all rights. The first node that can do so creates it through the log, if no
//! existing token can administer the cluster. With [`Config::recover_root`], the node creates it in any case.
//!
//! The secret is determined before the node starts. A file that cannot be written is therefore reported before a token
//! with an unknown secret exists. A generated secret is returned to one caller, or saved just before its token is created.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use concord_auth::policy::{Lifetime, NewToken};
use concord_auth::token::{ENTROPY_BYTES, Secret, TokenHash, TokenId};
use concord_auth::{BuiltinRole, Name, Permissions, Policy, PolicyError};
use concord_core::PolicyChange;
use concord_input::secret::read_credential;
use concord_input::value::{Origin, clean};
use concord_raft::ReadConsistency;
use concord_raft::os::OsDisk;
use concord_raft::ports::{Disk as _, OpenMode};
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::configuration::config::{AuthMode, Config, ConfigError, RootToken};
use crate::error::{Error, ErrorKind};
use crate::lifecycle::background::protection;
use crate::lifecycle::local::WeakNode;
use crate::limits::BOOTSTRAP_PAUSE;
use crate::requests::compression::blocking;
use crate::requests::service::{self, Service};

/// The name of the first token.
const ROOT: &str = "root";

/// The names of the two sources of the secret, for errors.
const GIVEN: &str = "root_token";
const FILE: &str = "auth.root_token_file";

/// The timeout of one attempt.
const PATIENCE: Duration = Duration::from_secs(5);

/// What an attempt to create the token has found or done.
struct Attempt {
    /// Whether the secret is a token now.
    is_made: bool,
    /// The token that has got the rights of an administrator. `None`: nothing was changed.
    raised: Option<Raised>,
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
    /// Whether the node records that its cluster is protected.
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
            is_protecting: protection::applies(config),
            is_recovery: config.recover_root,
        }))
    }

    pub(crate) fn hash(&self) -> TokenHash {
        self.secret.hash()
    }

    /// Creates the token as soon as the node can, unless another token can administer the cluster.
    pub(crate) async fn make(mut self, concord: WeakNode, made: oneshot::Sender<Option<Secret>>) {
        loop {
            let Some(concord) = concord.upgrade() else { return };
            match self.attempt(concord.service()).await {
                Ok(Attempt { is_made, raised }) => {
                    if let Some(raised) = raised {
                        self.warn_of(&raised);
                    }
                    self.report_file(is_made);
                    concord.running().root_is_there();
                    if !is_made && !self.is_drawn {
                        tracing::warn!(
                            "the configured root token is not a token of this cluster, which has other \
                             administrators: use the token of an administrator, or configure on all nodes \
                             the token that the cluster was created with"
                        );
                    }
                    let shown = is_made && self.is_drawn && self.saved_in.is_none();
                    // Fails only if the caller that waited for the secret has gone. The secret is then lost.
                    let _ = made.send(shown.then_some(self.secret));
                    return;
                }
                Err(error) => tracing::debug!(%error, "cannot create the root token now, trying again"),
            }
            if concord.running().is_stopped() {
                return;
            }
            drop(concord);
            tokio::time::sleep(BOOTSTRAP_PAUSE).await;
        }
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

    /// Tries to create the token once.
    async fn attempt(&mut self, service: &Service) -> Result<Attempt, Error> {
        if self.is_protecting {
            // First, so that a node which reports its first token has protected its cluster.
            protection::record(service).await?;
        }
        if let Some(path) = self.saved_in.clone().filter(|_| !self.is_saved) {
            // The file may have the token of an earlier start, which must stay.
            if !self.is_recovery && has_administrator(service).await? {
                return Ok(Attempt {
                    is_made: false,
                    raised: None,
                });
            }
            save(path, self.secret.clone()).await?;
            self.is_saved = true;
        }
        self.create(service).await
    }

    async fn create(&self, service: &Service) -> Result<Attempt, Error> {
        let hash = self.secret.hash();
        let (attempt, _) = service
            .change_policy(
                &crate::requests::authorizer::Caller::Embedder,
                |policy, now| {
                    if policy.has_administrator(now)? && !self.is_recovery {
                        let is_made = policy.recognize(&hash, now).is_ok();
                        let raised = None;
                        return Ok((PolicyChange::unjudged(Vec::new()), Attempt { is_made, raised }));
                    }
                    let admin = Name::new(BuiltinRole::Admin.name())?;
                    if let Ok(known) = policy.token(hash.id()) {
                        let edits = policy.grant_role(known.id, &admin)?;
                        let raised = (!edits.is_empty()).then_some(Raised {
                            id: known.id,
                            name: known.name,
                            is_new: false,
                        });
                        let is_made = true;
                        return Ok((
                            PolicyChange::new(policy.revision(), edits),
                            Attempt { is_made, raised },
                        ));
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
                    let edits = policy.create_token(&token)?;
                    let raised = Some(Raised {
                        id: hash.id(),
                        name: token.name,
                        is_new: true,
                    });
                    let is_made = true;
                    Ok((
                        PolicyChange::new(policy.revision(), edits),
                        Attempt { is_made, raised },
                    ))
                },
                PATIENCE,
            )
            .await?;
        Ok(attempt)
    }
}

async fn has_administrator(service: &Service) -> Result<bool, Error> {
    let deadline = Instant::now() + PATIENCE;
    let latest = service.node().read(ReadConsistency::Leader, deadline).await?;
    let found = Policy::of(&latest.view).has_administrator(service.present(&latest.view));
    Ok(found.map_err(PolicyError::from)?)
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
