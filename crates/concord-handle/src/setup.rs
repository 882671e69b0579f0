//! Lets the environment decide between an embedded node, a member of a cluster and remote servers.
//!
//! The variables have the names and the rules of the program `concord`. Not here: the table of settings
//! (`concord-node`), and files of settings (`concord-cli`).

#[cfg(feature = "embedded")]
mod node;
#[cfg(test)]
mod tests;
mod variables;

use std::fmt;
use std::time::Duration;

use self::variables::Variables;
use crate::concord::Concord;
use crate::error::Error;

/// The kind of handle with its settings.
///
/// ```no_run
/// # async fn example() -> Result<(), concord_kv::setup::SetupError> {
/// use concord_kv::setup::Setup;
///
/// let mut setup = Setup::from_env()?;
/// if let Setup::Embedded(config) = &mut setup {
///     config.watches_max = 100;
/// }
/// let db = setup.start().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Setup {
    /// A node in this process, alone or as a member of a cluster.
    #[cfg(feature = "embedded")]
    Embedded(Box<crate::Config>),
    /// Remote servers.
    #[cfg(feature = "remote")]
    Remote(crate::RemoteConfig),
}

/// Why the environment gave no handle. No node runs.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum SetupError {
    /// A variable is missing, invalid or without effect, or needs a feature that is off. The text names it.
    #[error("{0}")]
    Variable(String),
    /// The node did not start.
    #[cfg(feature = "embedded")]
    #[error(transparent)]
    Open(#[from] crate::OpenError),
    /// The settings of the servers are unusable, or the handle did not become ready.
    #[error(transparent)]
    Handle(#[from] Error),
}

/// Prints a sentence, because a program shows this text if its `main` returns the error.
impl fmt::Debug for SetupError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        #[cfg(feature = "embedded")]
        if let Self::Open(error) = self {
            return fmt::Debug::fmt(error, f);
        }
        write!(f, "{self}")
    }
}

impl Setup {
    /// Reads the variables of this process: see [`Concord::from_env`].
    ///
    /// # Errors
    ///
    /// Those of [`Setup::from_variables`].
    pub fn from_env() -> Result<Self, SetupError> {
        Self::from_variables(std::env::vars_os())
    }

    /// Reads these variables. An empty variable counts as not set.
    ///
    /// # Errors
    ///
    /// [`SetupError::Variable`], also for a `CONCORD_*` variable that the chosen kind of handle does not read.
    pub fn from_variables(
        variables: impl IntoIterator<Item = (impl Into<std::ffi::OsString>, impl Into<std::ffi::OsString>)>,
    ) -> Result<Self, SetupError> {
        let mut variables = Variables::new(variables)?;
        match (variables.has("ENDPOINTS"), variables.has("DATA_DIR")) {
            (true, false) => {
                let setup = remote(&mut variables)?;
                variables.check_all_read("ENDPOINTS").map(|()| setup)
            }
            (false, true) => embedded(&mut variables),
            (true, true) => Err(variables::conflict("ENDPOINTS", "DATA_DIR")),
            (false, false) => {
                let advice =
                    "set CONCORD_DATA_DIR for a node in this process, or CONCORD_ENDPOINTS for servers";
                Err(SetupError::Variable(advice.to_owned()))
            }
        }
    }

    /// Opens or connects the handle, and waits until it is ready: a node for up to a minute, because the other members
    /// may start later, and a remote handle for its timeout. A node also waits for `cluster.takeover_after`, and for up to
    /// ten more minutes while an instance loads the archive.
    ///
    /// # Errors
    ///
    /// Those of `Concord::open` or `Concord::connect_with`, and of [`Concord::wait_until_ready`].
    pub async fn start(self) -> Result<Concord, SetupError> {
        let (concord, timeout) = self.open().await?;
        when_ready(concord, timeout).await
    }

    /// Does the same as [`Setup::start`], but a member that has data returns its handle at once, also without a quorum.
    ///
    /// The node may not be ready yet. It answers `eventual` reads from its own data, which can lack the latest writes.
    /// Other requests wait for the cluster until their timeout. Ask `Concord::readiness` for a probe, and await
    /// [`Concord::wait_until_ready`] before work that needs the cluster, such as [`Concord::ensure_index`].
    ///
    /// A handle that could not answer such a read waits as in `start`: a node that has never caught up with its cluster,
    /// a member whose cluster may have been taken over, and a remote handle.
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), concord_kv::setup::SetupError> {
    /// let db = concord_kv::setup::Setup::from_env()?.eventual().await?;
    /// let flags = db.table::<bool>("flag:").mirror().eventual().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// Those of [`Setup::start`].
    pub async fn eventual(self) -> Result<Concord, SetupError> {
        let (concord, timeout) = self.open().await?;
        if concord.answers_from_own_data() {
            return Ok(concord);
        }
        when_ready(concord, timeout).await
    }

    /// Returns the handle, and how long it may take to become ready.
    async fn open(self) -> Result<(Concord, Duration), SetupError> {
        Ok(match self {
            #[cfg(feature = "embedded")]
            Self::Embedded(config) => {
                let timeout = crate::limits::SETUP_READY_TIMEOUT + config.takeover_after.unwrap_or_default();
                (Concord::open(*config).await?, timeout)
            }
            #[cfg(feature = "remote")]
            Self::Remote(config) => {
                let concord = Concord::connect_with(config)?;
                let timeout = concord.request_timeout();
                (concord, timeout)
            }
        })
    }
}

async fn when_ready(concord: Concord, timeout: Duration) -> Result<Concord, SetupError> {
    let ready = concord.wait_until_ready(timeout).await;
    #[cfg(feature = "embedded")]
    let ready = match concord.status().ok().and_then(|status| status.epoch) {
        Some(epoch) if ready.is_err() && epoch.is_beginning => {
            concord.wait_until_ready(crate::limits::SETUP_LOAD_TIMEOUT).await
        }
        _ => ready,
    };
    if let Err(error) = ready {
        // The caller can open the directory again at once. The first error is the cause.
        drop(concord.shutdown().await);
        return Err(error.into());
    }
    Ok(concord)
}

#[cfg(feature = "remote")]
fn remote(variables: &mut Variables) -> Result<Setup, SetupError> {
    let mut config = crate::RemoteConfig::new(variables.list("ENDPOINTS")?.unwrap_or_default());
    if let Some(path) = variables.path("TOKEN_FILE")? {
        config = config.token_file(path);
    }
    if let Some(token) = variables.text("TOKEN") {
        config = config.token(token);
    }
    if let Some(timeout) = variables.duration("TIMEOUT")? {
        config = config.timeout(timeout);
    }
    Ok(Setup::Remote(config.tls(concord_remote::http::ClientTls {
        ca_cert: variables.path("CA_CERT")?,
        identity: variables.paths("CLIENT_CERT", "CLIENT_KEY")?,
    })))
}

#[cfg(not(feature = "remote"))]
fn remote(_: &mut Variables) -> Result<Setup, SetupError> {
    let reason = "needs the feature `remote` of concord-kv, which this program was built without";
    Err(variables::invalid("ENDPOINTS", reason))
}

#[cfg(feature = "embedded")]
fn embedded(variables: &mut Variables) -> Result<Setup, SetupError> {
    Ok(Setup::Embedded(Box::new(node::config(variables)?)))
}

#[cfg(not(feature = "embedded"))]
fn embedded(_: &mut Variables) -> Result<Setup, SetupError> {
    let reason =
        "needs a node, which this program was built without: depend on concord-kv, not concord-handle";
    Err(variables::invalid("DATA_DIR", reason))
}
