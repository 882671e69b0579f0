//! Asks the members at their peer URLs whether they run as etcd, which serves the list of members there.

use std::path::Path;
use std::time::Duration;

use concord_etcd::members::Record;
use concord_net::tls::{Trust, client_config};
use futures::future::join_all;
use serde_json::Value;

use crate::etcd::flags::Flags;

const TIMEOUT: Duration = Duration::from_secs(2);
const ANSWER_BYTES_MAX: usize = 1 << 20;

/// Returns an obstacle for each member that still runs as etcd.
pub(super) fn still_running(flags: &Flags, members: &[Record]) -> Vec<String> {
    let running = members
        .iter()
        .zip(ask_all(flags, members))
        .filter(|(_, answer)| answer.is_some());
    let remedy = "stop etcd on all members first, because etcd and Concord cannot share a cluster";
    running
        .map(|(member, _)| format!("{} still runs as etcd: {remedy}", shown(member)))
        .collect()
}

/// Returns an obstacle for each voter that does not answer. `None` if no member answers.
pub(super) fn silent_voters(flags: &Flags, members: &[Record]) -> Option<Vec<String>> {
    let answers = ask_all(flags, members);
    // The database can have members that were removed.
    let current = answers.iter().flatten().next()?;
    let is_needed = |member: &Record| !member.is_learner && current.contains(&member.id);
    let silent = members
        .iter()
        .zip(&answers)
        .filter(|(member, answer)| answer.is_none() && is_needed(member));
    let remedy = "start it, or remove it with etcd, because the move needs every voter";
    Some(
        silent
            .map(|(member, _)| format!("{} does not answer: {remedy}", shown(member)))
            .collect(),
    )
}

fn shown(member: &Record) -> String {
    format!(
        "member {:x} at {}",
        member.id,
        member.peer_urls.join(",").escape_debug()
    )
}

/// Returns the ids that each member lists. Returns nothing if the certificates cannot be used.
fn ask_all(flags: &Flags, members: &[Record]) -> Vec<Option<Vec<u64>>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let (Ok(runtime), Some(client)) = (runtime, client(flags)) else {
        return Vec::new();
    };
    let answers = runtime.block_on(join_all(members.iter().map(async |member| {
        let answers = join_all(member.peer_urls.iter().map(|url| ask(&client, url))).await;
        // Another cluster may have this address now.
        answers.into_iter().flatten().find(|ids| ids.contains(&member.id))
    })));
    // The lookup of a name can outlast the timeout.
    runtime.shutdown_background();
    answers
}

fn client(flags: &Flags) -> Option<reqwest::Client> {
    let path = |name| flags.text(name).map(Path::new);
    let for_dialing = path("peer-client-cert-file").zip(path("peer-client-key-file"));
    let identity = for_dialing.or_else(|| path("peer-cert-file").zip(path("peer-key-file")));
    let trust = path("peer-trusted-ca-file").map_or(Trust::Authorities(Vec::new()), Trust::File);
    let builder = reqwest::Client::builder().tls_backend_preconfigured(client_config(trust, identity).ok()?);
    builder
        .no_proxy()
        .redirect(reqwest::redirect::Policy::none())
        .timeout(TIMEOUT)
        .build()
        .ok()
}

async fn ask(client: &reqwest::Client, url: &str) -> Option<Vec<u64>> {
    let (mut answer, mut json) = (
        client.get(format!("{url}/members")).send().await.ok()?,
        Vec::new(),
    );
    while json.len() < ANSWER_BYTES_MAX
        && let Some(chunk) = answer.chunk().await.ok()?
    {
        json.extend_from_slice(&chunk);
    }
    let members: Vec<Value> = serde_json::from_slice(&json).ok()?;
    members.iter().map(|member| member.get("id")?.as_u64()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_member_that_lists_itself_runs_as_etcd() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let etcd =
            axum::Router::new().route("/members", axum::routing::get(async || r#"[{"id":1},{"id":2}]"#));
        tokio::spawn(axum::serve(listener, etcd).into_future());
        let members = [(1, ""), (2, "/silent"), (3, "")].map(|(id, path)| Record {
            id,
            peer_urls: vec![format!("http://{address}{path}")],
            ..Record::default()
        });
        let ask = move || {
            (
                still_running(&Flags::default(), &members),
                silent_voters(&Flags::default(), &members).unwrap(),
            )
        };
        let (running, silent) = tokio::task::spawn_blocking(ask).await.unwrap();
        assert!(
            running.len() == 1 && running[0].starts_with("member 1 "),
            "{running:?}"
        );
        assert!(
            silent.len() == 1 && silent[0].starts_with("member 2 "),
            "{silent:?}"
        );
    }
}
