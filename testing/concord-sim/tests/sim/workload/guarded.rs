//! Clients of a tenant. Each gets a token, writes and watches with it, and continues while the token is revoked.

use concord_checks::guards::GUARDED;
use concord_checks::random::Random;
use concord_core::{Command, Key, Lifetime, Reply, Value};
use concord_kv::{Concord, ErrorKind};
use tokio::time::{sleep, timeout};

use super::Client;

impl Client {
    /// Runs one such client until all clients are stopped.
    pub(super) async fn run_guarded(self, mut random: Random) {
        let role = format!("tenant_{}", GUARDED.trim_end_matches(':'));
        while !self.are_stopped() {
            sleep(random.millis(1..200)).await;
            let Ok(token) = self.db.create_token().role(&role).await else {
                continue;
            };
            let (tenant, id) = (self.db.as_principal(token.secret.expose()), token.id.to_string());
            let (valid_for, used_for) = (random.millis(50..700), random.millis(700..1_200));
            let revoke = async {
                sleep(valid_for).await;
                if self.db.revoke_token(&id).await.is_ok() {
                    self.trace.mark("token revoked");
                }
            };
            let write = self.write_guarded(&tenant, &id, random.fork());
            let use_token = futures::future::join(write, self.watch_guarded(&tenant, &id));
            drop(futures::future::join(revoke, timeout(used_for, use_token)).await);
        }
    }

    async fn write_guarded(&self, tenant: &Concord, token: &str, mut random: Random) {
        let mut is_revoked = false;
        while !is_revoked && !self.are_stopped() {
            sleep(random.millis(1..self.workload.think_ms.min(100))).await;
            let key = Key::new(format!("{GUARDED}{}", random.index(2))).expect("a short key");
            let command = Command::Put {
                key: key.clone(),
                value: Value::text(token.to_owned()).into(),
                lifetime: Lifetime::Forever,
                condition: None,
                return_previous: false,
            };
            let put = async {
                let done = tenant.put(&key, token).await;
                is_revoked = done
                    .as_ref()
                    .is_err_and(|error| error.kind() == ErrorKind::Unauthorized);
                done.map(|done| Reply::Written {
                    revision: done.revision,
                    previous: None,
                })
            };
            self.record(command, put).await;
        }
    }

    async fn watch_guarded(&self, tenant: &Concord, token: &str) {
        let Ok(mut watcher) = tenant.watch().prefix(GUARDED).await else {
            return;
        };
        while let Some(batch) = watcher.next().await {
            match batch {
                Ok(batch) => drop(
                    self.rights
                        .lock()
                        .watched
                        .insert(token.to_owned(), batch.revision.get()),
                ),
                Err(error) if error.kind() == ErrorKind::Unauthorized => {
                    self.trace.mark("watch of a revoked token ended")
                }
                Err(_) => {}
            }
        }
    }
}
