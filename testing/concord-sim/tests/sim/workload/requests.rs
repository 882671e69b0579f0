//! Sends the requests of a client through its handle, and records them in the form that the checks use.

use concord_checks::history::{Action, Answer, Call, EventualRead, Outcome};
use concord_checks::{model, register};
use concord_core::error::Detail;
use concord_core::ids::LeaseId;
use concord_core::reply::Quota;
use concord_core::request::Request;
use concord_core::{Command, Key, Rejection, Reply};
use concord_kv::read::{Entry, ReadConsistency};
use concord_kv::{Concord, Error, ErrorKind};

use super::{Client, key_bytes, restores};

/// Performs the write of [`register::command`] with the builders of a handle.
pub(super) async fn write_with(db: &Concord, key: &Key, action: Action) -> Result<Reply, Error> {
    let put = |value: i64| db.put(key, value.to_string());
    let put = match action {
        Action::Put { value } => put(value),
        Action::PutIf {
            value,
            expected: None,
        } => put(value).if_absent(),
        Action::PutIf {
            value,
            expected: Some(number),
        } => put(value).if_value(number.to_string()),
        Action::Delete => {
            return db.delete(key).await.map(|done| Reply::Deleted {
                revision: done.revision,
                existed: done.existed,
                previous: None,
            });
        }
        Action::Increment { delta } => {
            return db.increment(key, delta).await.map(|done| Reply::Incremented {
                revision: done.revision,
                value: done.value,
            });
        }
        Action::Get => unreachable!("a get is not a write"),
    };
    put.await.map(|done| Reply::Written {
        revision: done.revision,
        previous: None,
    })
}

/// Returns the rejection that an error reports, if the checks can verify its reason.
#[expect(clippy::wildcard_enum_match_arm, reason = "the other kinds are no rejections")]
fn rejection(error: &Error) -> Option<Rejection> {
    let has = |name, text: String| {
        error
            .details()
            .any(|detail| detail == (name, &Detail::Text(text.clone())))
    };
    match error.kind() {
        ErrorKind::ConditionFailed => Some(Rejection::ConditionFailed {
            current: error
                .current_record()
                .map(|record| Box::new(record.clone().into())),
        }),
        ErrorKind::NotFound => error
            .details()
            .any(|(name, _)| name == "key")
            .then_some(Rejection::NotFound),
        ErrorKind::LeaseNotFound => Some(Rejection::LeaseNotFound {
            lease: LeaseId::new(error.number("lease")?),
        }),
        ErrorKind::QuotaExceeded => Some(Rejection::QuotaExceeded {
            quota: [Quota::NamespaceKeys, Quota::NamespaceBytes]
                .into_iter()
                .find(|quota| has("quota", quota.to_string()))?,
            limit: error.number("limit")?,
        }),
        _ => None,
    }
}

fn number_of(entry: Option<&Entry>) -> Option<i64> {
    entry.map(|entry| model::number(&entry.to_value()).expect("the workload stores only numbers"))
}

fn key_of(key: usize) -> Key {
    Key::new(key_bytes(key)).expect("a short key")
}

impl Client {
    /// Records a command, and the answer of the request that sends it.
    pub(super) async fn record(
        &self,
        command: Command,
        send: impl Future<Output = Result<Reply, Error>>,
    ) -> Answer {
        let ticket = self.history.begin_request(Call::Command(command));
        let (answer, mark) = match send.await {
            Ok(reply) => (Answer::Reply(reply), "write answered"),
            Err(error) if error.may_have_written() => (Answer::Unknown, "write unknown"),
            Err(error) => {
                let rejected = rejection(&error).map(Reply::Rejected);
                (rejected.map_or(Answer::Never, Answer::Reply), error.code())
            }
        };
        self.trace.mark(mark);
        self.trace.event(mark, &[]);
        // A request with an unknown outcome never ends, because it may be applied at any later time.
        if !matches!(answer, Answer::Unknown) {
            self.history.end_request(ticket, answer.clone());
        }
        answer
    }

    /// Sends a request as it is. Only an embedded handle can do that.
    pub(super) async fn send(&self, request: impl Into<Request>) -> Answer {
        let request: Request = request.into();
        let perform = async || {
            self.local
                .perform(request.clone(), self.local.request_timeout())
                .await
        };
        let is_named = request.idempotency.is_some();
        let send = async {
            match perform().await {
                // With an idempotency key, the request can be retried. It still applies once.
                Err(unknown) if is_named && unknown.may_have_written() => {
                    self.trace.mark("retried with its idempotency key");
                    // An error of the retry says nothing about the first attempt.
                    perform().await.map_err(|_| unknown)
                }
                // A client that has lost the answer sends the request again, too.
                Ok(first) if is_named && (self.new_value() / 1_000) % 4 == 0 => {
                    drop(perform().await);
                    Ok(first)
                }
                outcome => outcome,
            }
        };
        self.record(request.command.clone(), send).await
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "the other actions are all alike")]
    pub(crate) async fn write(&self, key: usize, action: Action) {
        let (ticket, key) = (self.history.begin(self.seat, key, action), key_of(key));
        let answer = match action {
            Action::Put { value } if self.workload.restorers > 0 => self.send(restores::write(value)).await,
            action => {
                let command = register::command(action, key.clone());
                self.record(command, write_with(&self.db, &key, action)).await
            }
        };
        match answer {
            Answer::Reply(reply) => {
                let (outcome, revision) = register::outcome(&reply);
                self.history.end(ticket, outcome, revision);
            }
            Answer::Unknown => {}
            Answer::Never | Answer::Records(..) => self.history.end(ticket, Outcome::Never, None),
        }
    }

    pub(crate) async fn get(&self, key: usize, level: ReadConsistency) {
        let ticket = self.history.begin(self.seat, key, Action::Get);
        match self.db.get(key_of(key)).consistency(level).await {
            Ok(found) => {
                self.trace.event("read", &found.revision.get().to_le_bytes());
                let value = Outcome::Value(number_of(found.data.as_ref()));
                self.history.end(ticket, value, Some(found.revision.get()));
            }
            Err(_) => self.history.end(ticket, Outcome::Never, None),
        }
    }

    pub(super) async fn get_eventually(&self, key: usize) {
        let Ok(found) = self.local.get(key_of(key)).eventual().await else {
            return;
        };
        self.history.read_eventually(EventualRead {
            node: self.seat,
            incarnation: self.incarnation,
            key,
            value: number_of(found.data.as_ref()),
            revision: found.revision.get(),
        });
    }

    /// Reads keys at one revision.
    pub(super) async fn read_all(&self, keys: Vec<Key>) {
        let ticket = self.history.begin_request(Call::Read(keys.clone()));
        let answer = self
            .db
            .get_many(&keys)
            .strong()
            .await
            .map_or(Answer::Never, |found| {
                let record =
                    |(entry, key): (&Option<Entry>, Key)| entry.as_ref().map(|entry| entry.to_record(key));
                Answer::Records(
                    found.revision.get(),
                    found.data.iter().zip(keys).map(record).collect(),
                )
            });
        self.history.end_request(ticket, answer);
    }
}
