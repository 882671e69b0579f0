//! Sends a case to one store with one token, and returns the answer as text.

use std::fmt::Debug;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use concord_core::KeyRange;
use concord_kv::RemoteConfig;
use concord_kv::access::Permission;
use concord_kv::interface::answer_call;
use concord_kv::lease::LeaseId;
use concord_kv::{Error, ErrorKind};
use concord_server::Concord;
use tonic_prost::ProstCodec;

use super::cases::Case;
use super::store::{LEASE, Origin, Probe, Store};
use crate::api_suite::patience::PATIENCE;
use crate::operations::calls;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Answer {
    pub(super) text: String,
    pub(super) is_ok: bool,
    pub(super) is_refused: bool,
}

fn shown(outcome: &Result<impl Debug, Error>) -> Answer {
    Answer {
        text: format!("{outcome:?}"),
        is_ok: outcome.is_ok(),
        is_refused: outcome
            .as_ref()
            .is_err_and(|error| error.kind() == ErrorKind::Forbidden),
    }
}

/// The first two fields of a message of etcd: the bounds of a range, or a whole streamed answer.
#[derive(prost::Message)]
struct Fields {
    #[prost(bytes = "vec", tag = "1")]
    first: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    second: Vec<u8>,
}

/// Returns the bounds of a prefix as etcd takes them.
fn bounds(prefix: &str) -> Fields {
    let range = KeyRange::prefix(prefix.to_owned());
    Fields {
        first: prefix.max("\0").into(),
        second: range.end().unwrap_or(b"\0").to_vec(),
    }
}

pub(super) struct Client {
    http: reqwest::Client,
    local: Concord,
    remote: Concord,
    url: String,
    etcd_url: String,
    peer: String,
    token: String,
    lease: u64,
}

impl Client {
    pub(super) fn new(store: &Store, origin: &Origin, number: u8) -> Self {
        let token = origin.tokens[usize::from(number)].as_str();
        Self {
            http: crate::api_suite::http_client(),
            local: store.db.as_principal(token),
            remote: Concord::connect_with(RemoteConfig::new([store.url()]).token(token).timeout(PATIENCE))
                .unwrap(),
            url: store.url(),
            etcd_url: format!("http://{}", store.db.etcd_address().unwrap()),
            peer: origin.peer.local_addr().unwrap().to_string(),
            token: token.to_owned(),
            lease: LEASE + u64::from(number),
        }
    }

    pub(super) async fn ask(&self, case: &Case, probe: &Probe) -> Answer {
        let asking = Box::pin(async {
            match (case.method.as_str(), case.body.as_str()) {
                ("call", "committed") => self.replay(&case.target).await,
                ("call", _) => self.call(&case.target, probe).await,
                ("RangeStream", _) => self.range_stream(probe).await,
                _ => self.request(case, probe).await,
            }
        });
        let answer = tokio::time::timeout(PATIENCE, asking).await;
        answer.unwrap_or_else(|_| panic!("no answer: {case:?} {probe:?}"))
    }

    fn filled(&self, text: &str, probe: &Probe) -> String {
        let (range, lease) = (bounds(&probe.prefix), self.lease.to_string());
        let values = [
            ("{key}", probe.key.clone()),
            ("{prefix}", probe.prefix.clone()),
            ("{revision}", probe.revision.to_string()),
            ("{n}", probe.n.to_string()),
            ("indexes/{name}", "indexes/n".to_owned()),
            ("subscriptions/{name}", "subscriptions/s".to_owned()),
            ("backups/{name}", "backups/b".to_owned()),
            ("tenants/{id}", "tenants/a".to_owned()),
            ("{name}", probe.name.to_owned()),
            ("{service}", probe.name.to_owned()),
            ("{instance}", "i".to_owned()),
            ("{token}", "t".to_owned()),
            ("{role}", "r".to_owned()),
            ("{id}", lease),
            ("{peer}", self.peer.clone()),
            ("{key64}", STANDARD.encode(&probe.key)),
            (
                "{keyheld64}",
                STANDARD.encode(format!("{}/{:x}", probe.key, self.lease)),
            ),
            ("{prefix64}", STANDARD.encode(range.first)),
            ("{end64}", STANDARD.encode(range.second)),
        ];
        values
            .iter()
            .fold(text.to_owned(), |text, (name, value)| text.replace(name, value))
    }

    /// Returns the token that a release needs, or 0 if the client does not hold the name.
    async fn fence(&self, release: &str) -> u64 {
        let (path, _) = release.split_once('?').unwrap();
        let renewal = self.http.post(format!("{}/api/v1/{path}/keep_alive", self.url));
        let renewal = renewal
            .bearer_auth(&self.token)
            .header("content-type", "application/json");
        let answer = renewal
            .body(format!(r#"{{"lease":{}}}"#, self.lease))
            .send()
            .await
            .unwrap();
        let answer: serde_json::Value = serde_json::from_str(&answer.text().await.unwrap()).unwrap();
        answer["data"]["token"].as_u64().unwrap_or_default()
    }

    async fn request(&self, case: &Case, probe: &Probe) -> Answer {
        let mut target = self.filled(&case.target, probe);
        if target.contains("{fence}") {
            target = target.replace("{fence}", &self.fence(&target).await.to_string());
        }
        let request = if case.is_etcd() {
            self.http.post(format!("{}/v3/{target}", self.etcd_url))
        } else {
            let base = if target.starts_with('/') { "" } else { "/api/v1/" };
            self.http.request(
                case.method.to_uppercase().parse().unwrap(),
                format!("{}{base}{target}", self.url),
            )
        };
        let request = request
            .bearer_auth(&self.token)
            .header("content-type", "application/json");
        let mut response = request.body(self.filled(&case.body, probe)).send().await.unwrap();
        let status = response.status();
        let mut text = format!(
            "{status} {:?} ",
            ["etag", "x-concord-revision"].map(|name| response.headers().get(name))
        );
        let is_stream = case.method == "Watch" || target.ends_with("observe");
        while let Some(chunk) = response.chunk().await.unwrap() {
            text.push_str(&String::from_utf8_lossy(&chunk));
            // A stream is read up to its first message with content.
            let mut lines = text
                .split_inclusive('\n')
                .filter(|line| is_stream && line.ends_with('\n'));
            let marks = ["data:", "\"kv\"", "\"canceled\""];
            if let Some(line) = lines.find(|line| marks.iter().any(|mark| line.contains(mark))) {
                text = line.to_owned();
                break;
            }
        }
        if target == "query" {
            // It contains the time. A property of `concord-query` compares these cursors.
            text = text
                .replace("next_cursor", "cursor")
                .replace("\"cursor\"", "\"query_cursor\"");
        }
        let is_refused = status == 403 || text.contains("permission denied");
        Answer {
            text: text.replace(&self.etcd_url, ""),
            is_ok: status.is_success() && !is_refused,
            is_refused,
        }
    }

    /// The JSON gateway lacks this method.
    async fn range_stream(&self, probe: &Probe) -> Answer {
        let endpoint = tonic::transport::Endpoint::from_shared(self.etcd_url.clone()).unwrap();
        let mut grpc = tonic::client::Grpc::new(endpoint.connect().await.unwrap());
        grpc.ready().await.unwrap();
        let mut request = tonic::Request::new(bounds(&probe.prefix));
        request
            .metadata_mut()
            .insert("token", self.token.parse().unwrap());
        let path = "/etcdserverpb.KV/RangeStream".parse().unwrap();
        let first = match grpc
            .server_streaming(request, path, ProstCodec::<Fields, Fields>::default())
            .await
        {
            Ok(stream) => stream.into_inner().message().await,
            Err(status) => Err(status),
        };
        let first = first.map_err(|status| (status.code(), status.message().to_owned()));
        let is_refused = matches!(first, Err((tonic::Code::PermissionDenied, _)));
        Answer {
            text: format!("{first:?}"),
            is_ok: first.is_ok(),
            is_refused,
        }
    }

    /// Answers the committed bytes of a call.
    async fn replay(&self, name: &str) -> Answer {
        let (_, bytes) = calls().find(|(known, _)| *known == name).unwrap();
        let answer = answer_call(self.local.node().unwrap().clone(), bytes.into()).await;
        // An index of the log also counts the entries that only advance the clock.
        let follows_clock = ["write_position", "wall_clock", "staleness"].contains(&name);
        shown(&answer.map(|answer| (!follows_clock).then_some(answer.first)))
    }

    async fn call(&self, name: &str, probe: &Probe) -> Answer {
        let (db, key, prefix, revision) = (
            &self.remote,
            probe.key.as_str(),
            probe.prefix.as_str(),
            probe.revision,
        );
        match name {
            "get" => shown(&db.get(key).revision(revision).await),
            "exists" => shown(&db.exists(key).revision(revision).await),
            "ttl" => shown(&db.ttl(key).await),
            "get_many" => shown(&db.get_many([key]).revision(revision).await),
            "history" => shown(&db.history(key).await),
            "scan" => shown(&db.scan().prefix(prefix).revision(revision).limit(2).await),
            "scan_tenant_rows" => {
                // The first table has the visible rows `a:2` and `u:2:p`. Both have hidden ones, such as `u:2:qh01` and `b:h01`.
                let mut pages = Vec::new();
                for prefix in ["2", "h"] {
                    let rows = db.tenant_table::<serde_json::Value>(prefix).unwrap();
                    pages.push(rows.list().with_revision().await);
                }
                shown(&pages.into_iter().collect::<Result<Vec<_>, _>>())
            }
            "query" => shown(&db.query().filter(&format!("value.n == {}", probe.n)).await),
            "lookup" => shown(&db.lookup("n").from(i64::from(probe.n)).limit(2).await),
            "lookup_rows" => {
                let rows = db.table::<serde_json::Value>(prefix);
                let found =
                    db.transaction(async |tx| tx.lookup(&rows, "n").from(i64::from(probe.n)).limit(2).await);
                shown(&found.await)
            }
            "lookup_among" | "query_with_times" => compare_time(db, name, probe).await,
            "lease" => shown(&db.lease_info(LeaseId::new(self.lease)).await),
            "leases" => shown(&db.leases().await),
            "locate_job" => shown(&db.queue::<()>(probe.name).get(&self.lease.to_string()).await),
            "whoami" => shown(&db.whoami().await),
            "can_i" => shown(&db.can_i(Permission::Read, key).await),
            "tenant_report" => shown(&db.tenants().report("a").await),
            "add_learner" => shown(&db.add_learner(self.peer.as_str()).await),
            "changes" => shown(&db.changes(prefix).before(revision.next()).limit(2).await),
            "removed" => shown(&db.removed(prefix).await),
            "restores" => shown(&db.restores().await),
            "preview_undo" => shown(&db.revert(revision).prefix(prefix).dry_run().await),
            "preview_revert_range" => shown(
                &db.revert_range(revision..=revision.next())
                    .prefix(prefix)
                    .dry_run()
                    .await,
            ),
            "revert_range" => {
                let revert = db.revert_range(revision..=revision.next()).prefix(prefix);
                match revert.clone().dry_run().await {
                    Ok(preview) => shown(&revert.confirm(preview.plan).await),
                    refused => shown(&refused),
                }
            }
            "revert_part" => shown(
                &db.revert_range(revision..=revision.next())
                    .prefix(prefix)
                    .partial()
                    .await,
            ),
            "undo" => shown(&db.rollback_key(key, revision).await),
            "write" => shown(&db.put(key, "v").await),
            "watch" => match db.watch().from_revision(revision).with_previous().await {
                Ok(mut watcher) => shown(&watcher.next().await.unwrap()),
                Err(error) => shown(&Err::<(), _>(error)),
            },
            _ => panic!("add the call `{name}` here, or use its committed bytes"),
        }
    }
}

/// Makes one of the calls that compare the records with a time.
async fn compare_time(db: &Concord, name: &str, probe: &Probe) -> Answer {
    let time = concord_kv::table::Time::from_micros(i64::from(probe.n));
    if name == "query_with_times" {
        return shown(&db.query().filter("value.n == time").bind("time", time).await);
    }
    let rows = db.table::<serde_json::Value>(&probe.prefix);
    shown(&rows.lookup("n").from(time).limit(2).page().await)
}
