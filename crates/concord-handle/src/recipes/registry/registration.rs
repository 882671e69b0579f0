//! An instance of this process, and the background task that keeps it registered.
//!
//! The task owns the `Registrar`. The program tells it a wish, and reads its progress.

use std::fmt;
use std::sync::Arc;

use concord_core::ids::{LeaseId, Revision};
use concord_core::value::Value;
use concord_query::service::InstanceState;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::Entry;
use super::registrar::{Registrar, abandon};
use super::state::shortened;
use crate::concord::{IntoValue, spans};
use crate::error::{Error, ErrorKind};
use crate::limits::{RECIPE_LOOK_PAUSE, RECIPE_RETRY_PAUSE};
use crate::recipes::guard::Fence;
use crate::recipes::waiter::OwnLease;
use crate::txn::key;

/// The state of a registration.
#[derive(Clone, Debug)]
enum RegistrationState {
    /// Its lease is revoked when the registration and its task are dropped.
    Registered(Registered),
    /// The registration has expired and has to be renewed.
    Expired,
    /// The registration has ended for this reason.
    Ended(Error),
}

#[derive(Clone, Debug)]
struct Registered {
    state: InstanceState,
    /// A failing instance without a state key has none.
    lease: Option<Arc<OwnLease>>,
    /// The fencing token, while the instance is listed.
    token: Option<Revision>,
}

/// What the program has last asked for.
#[derive(Clone, Debug)]
struct Wish {
    /// It grows with each change.
    number: u64,
    failure: Option<String>,
}

/// What the background task has reached.
#[derive(Clone, Debug)]
struct Progress {
    registration: RegistrationState,
    /// The number of the last wish that it has tried.
    wish: u64,
    /// Why the store does not have that wish yet.
    error: Option<Error>,
}

impl Progress {
    fn of(registrar: &Registrar, wish: u64, error: Option<&Error>) -> Self {
        let registered = registrar.state().map(|state| Registered {
            state,
            lease: registrar.lease(),
            token: registrar.listing.as_ref().map(|listing| listing.token),
        });
        Self {
            registration: registered.map_or(RegistrationState::Expired, RegistrationState::Registered),
            wish,
            error: error.filter(|_| !registrar.is_settled()).cloned(),
        }
    }
}

/// An instance that this process has registered: see [`Registry::register`](super::Registry::register).
///
/// If you drop this value, the instance is deregistered in the background. [`Registration::deregister`] does it
/// immediately.
#[must_use = "dropping the registration deregisters the instance"]
pub struct Registration {
    pub(super) entry: Entry,
    value: Arc<Mutex<Value>>,
    wish: watch::Sender<Wish>,
    progress: watch::Receiver<Progress>,
    pub(super) keeper: JoinHandle<()>,
}

impl Registration {
    pub(super) fn hold(mut registrar: Registrar) -> Self {
        let entry = registrar.entry.clone();
        let value = Arc::clone(&registrar.value);
        let (wish, wishes) = watch::channel(Wish {
            number: 0,
            failure: registrar.failure.clone(),
        });
        let (sender, progress) = watch::channel(Progress::of(&registrar, 0, None));
        let keeper = tokio::spawn(spans::untraced(async move {
            let error = keep(&mut registrar, wishes, &sender).await;
            let entry = &registrar.entry;
            entry.concord.log_end("a registration", &entry.key, &error);
            sender.send_modify(|progress| progress.registration = RegistrationState::Ended(error));
        }));
        Self {
            entry,
            value,
            wish,
            progress,
            keeper,
        }
    }

    /// Checks that the instance is registered, as far as this process knows. One that fails or is drained is registered too.
    ///
    /// # Errors
    ///
    /// `condition_failed` while it registers again, and after another client has removed or replaced it. Otherwise the
    /// error that has ended the registration, such as `forbidden` or `shutting_down`.
    pub fn check(&self) -> Result<(), Error> {
        self.registered().map(drop)
    }

    fn registered(&self) -> Result<Registered, Error> {
        let has_task = self.progress.has_changed().is_ok();
        match &self.progress.borrow().registration {
            RegistrationState::Ended(reason) => Err(reason.clone()),
            RegistrationState::Registered(registered) if has_task => {
                self.entry.concord.check_running().map(|()| registered.clone())
            }
            RegistrationState::Expired if has_task => Err(self.not_registered()),
            RegistrationState::Registered(_) | RegistrationState::Expired => Err(without_task()),
        }
    }

    /// Returns the lease and the token of the instance, or `None` if it is registered but not listed.
    fn listed(&self) -> Result<Option<(LeaseId, Revision)>, Error> {
        let registered = self.registered()?;
        Ok(registered.lease.map(|lease| lease.id()).zip(registered.token))
    }

    /// Returns whether the instance is serving, failing or drained, as far as this process knows. Returns `None` while it is
    /// not registered.
    pub fn state(&self) -> Option<InstanceState> {
        self.registered().ok().map(|registered| registered.state)
    }

    /// Takes the instance out of the list, and shows operators the cause, which is cut to 1,024 bytes. If it fails already,
    /// this writes nothing and the first cause stays, so you can call it after every failed check.
    ///
    /// # Errors
    ///
    /// Those of [`Concord::put`](crate::Concord::put), after which the registration keeps trying in the background; and the
    /// error that has ended the registration.
    pub async fn set_failing(&self, cause: &str) -> Result<(), Error> {
        self.set_failure(Some(cause)).await
    }

    /// Lists the instance after a failure, unless it is drained. If it does not fail, this writes nothing.
    ///
    /// # Errors
    ///
    /// Those of [`Registration::set_failing`]. `condition_failed` if another process has registered the instance meanwhile.
    pub async fn set_serving(&self) -> Result<(), Error> {
        self.set_failure(None).await
    }

    async fn set_failure(&self, cause: Option<&str>) -> Result<(), Error> {
        self.wish.send_if_modified(|wish| {
            if wish.failure.is_some() == cause.is_some() {
                return false;
            }
            wish.number += 1;
            wish.failure = cause.map(shortened);
            true
        });
        self.until_tried().await
    }

    /// Waits until the background task has tried to write the last wish. Only that task writes the state, in order.
    async fn until_tried(&self) -> Result<(), Error> {
        let number = self.wish.borrow().number;
        let mut progress = self.progress.clone();
        let has_ended = |progress: &Progress| matches!(progress.registration, RegistrationState::Ended(_));
        let tried = progress.wait_for(|progress| progress.wish >= number || has_ended(progress));
        let progress = tried.await.map_err(|_| without_task())?;
        if let RegistrationState::Ended(reason) = &progress.registration {
            return Err(reason.clone());
        }
        progress
            .error
            .clone()
            .map_or(Ok(()), |error| Err(error.after_write()))
    }

    /// Returns the name of the service.
    pub fn service(&self) -> &str {
        &self.entry.service
    }

    /// Returns the name of the instance.
    pub fn instance(&self) -> &str {
        &self.entry.instance
    }

    /// Returns the condition that this process has the instance registered, for transactions. Returns `None` while it
    /// is not listed. Each time that it is listed again, the condition is a different one.
    pub fn fence(&self) -> Option<Fence> {
        let (_, token) = self.listed().ok()??;
        Some(Fence {
            key: self.entry.key.clone(),
            token,
        })
    }

    /// Returns the lease that keeps the instance registered, or `None` while it is not registered.
    pub fn lease(&self) -> Option<LeaseId> {
        Some(self.registered().ok()?.lease?.id())
    }

    /// Changes the value that others see for the instance.
    ///
    /// # Errors
    ///
    /// `condition_failed` if the instance is not registered at the moment: another process has registered it, or this
    /// one will register it again with the previous value; otherwise those of [`Registration::check`] and
    /// [`Concord::put`](crate::Concord::put).
    pub async fn update(&self, value: impl IntoValue) -> Result<Revision, Error> {
        let value = value.into_value()?;
        if self.listed()?.is_none() {
            *self.value.lock() = value.clone();
            self.wish.send_modify(|wish| wish.number += 1);
            self.until_tried().await?;
        }
        // The task may have listed the instance just now, with the previous value.
        let Some((lease, token)) = self.listed()? else {
            return Ok(self.entry.concord.revision());
        };
        let fence = Fence {
            key: self.entry.key.clone(),
            token,
        };
        let put = key(&self.entry.key).put(value.clone()).lease(lease);
        let done = self.entry.concord.txn().when(fence).then(put).await?;
        if !done.succeeded {
            return Err(self.not_registered());
        }
        *self.value.lock() = value;
        Ok(done.revision)
    }

    fn not_registered(&self) -> Error {
        let message = format!("{} is currently not registered by this process", self.instance());
        Error::new(ErrorKind::ConditionFailed, message)
    }

    /// Waits until the registration has ended permanently: another client has removed or replaced the instance,
    /// the token has lost its rights, or the handle was shut down. [`Registration::check`] returns the reason.
    pub async fn ended(&self) {
        let mut progress = self.progress.clone();
        // An error means that the background task has ended.
        let _ = progress
            .wait_for(|progress| matches!(progress.registration, RegistrationState::Ended(_)))
            .await;
    }

    /// Deregisters the instance immediately.
    ///
    /// # Errors
    ///
    /// Those of [`Concord::lease_revoke`](crate::Concord::lease_revoke). After an outage, the handle tries again in the background. The registration
    /// expires after its time to live at the latest. It is no error if the registration has already ended.
    pub async fn deregister(self) -> Result<(), Error> {
        self.keeper.abort();
        let state = self.progress.borrow().registration.clone();
        let RegistrationState::Registered(Registered {
            lease: Some(lease), ..
        }) = state
        else {
            return Ok(());
        };
        match lease.revoke().await {
            Err(error) if error.kind() == ErrorKind::LeaseNotFound => Ok(()),
            Err(error) if self.entry.concord.is_passing(&error) => {
                abandon(&self.entry.concord, lease.id());
                Err(error)
            }
            done => done,
        }
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.keeper.abort();
    }
}

impl fmt::Debug for Registration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Registration")
            .field("key", &self.entry.key)
            .field("state", &self.progress.borrow().registration)
            .finish_non_exhaustive()
    }
}

fn without_task() -> Error {
    Error::new(
        ErrorKind::ShuttingDown,
        "the runtime of the registration has ended",
    )
}

/// Keeps an instance registered, even if its lease expires. Returns why that has ended.
async fn keep(
    registrar: &mut Registrar,
    mut wishes: watch::Receiver<Wish>,
    progress: &watch::Sender<Progress>,
) -> Error {
    let mut number = 0;
    let mut pause = None;
    loop {
        let step = async {
            if let Some(pause) = pause {
                tokio::time::sleep(pause).await;
            }
            registrar.advance().await
        };
        let advanced = tokio::select! {
            biased;
            // An end is reported, even if the program has a new wish at the same time.
            advanced = step => Some(advanced),
            Ok(()) = wishes.changed() => None,
        };
        pause = None;
        let Some(advanced) = advanced else {
            let wish = wishes.borrow_and_update().clone();
            number = wish.number;
            registrar.set_failure(wish.failure.as_deref());
            registrar.unsettle();
            continue;
        };
        if let Err(error) = &advanced {
            pause = Some(if registrar.is_transient(error) {
                RECIPE_RETRY_PAUSE
            } else if can_pass(error) {
                RECIPE_LOOK_PAUSE
            } else {
                return error.clone();
            });
            registrar.entry.concord.log_retry("a registration", error);
        }
        progress.send_replace(Progress::of(registrar, number, advanced.as_ref().err()));
    }
}

/// Returns whether a refusal depends on the state of the store, and neither on the request nor on its token.
fn can_pass(error: &Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::QuotaExceeded
            | ErrorKind::UniqueViolation
            | ErrorKind::AuditFailed
            | ErrorKind::LeaseNotFound
    )
}
