//! `concord health`: prints the findings of a node that has asked all members, and fails if the cluster is degraded.
//!
//! Every endpoint is asked, because one node may be cut off from a cluster that works.

use concord_kv::interface::directory::ProgramState;
use concord_remote::http::{Client, Request};
use futures::future::join_all;
use serde::{Deserialize, Serialize};

use super::choose::{Cluster, print_clusters};
use crate::directory::Directory;
use crate::error::CliError;
use crate::escape::shown;
use crate::output::Out;
use crate::session::Session;

/// The levels, in the order of the output.
const LEVELS: [&str; 4] = ["unavailable", "degraded", "warning", "ok"];
/// The checks whose results depend on the process of the program.
const OF_PROGRAM: [&str; 3] = ["audit", "encryption", "memory"];

#[derive(Debug, Deserialize, Serialize)]
struct Health {
    state: String,
    node_id: u64,
    cluster_id: Option<String>,
    findings: Vec<Finding>,
    clusters: Vec<Cluster>,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
struct Finding {
    check: String,
    level: String,
    node_id: Option<u64>,
    message: String,
    advice: Option<String>,
    secondary: bool,
    silent_member: bool,
}

/// `concord health`
pub(crate) async fn health(session: &mut Session) -> Result<(), CliError> {
    let nodes = session.client.each();
    let answers = join_all(nodes.iter().map(ask)).await;
    let mut health = combined(session.client.endpoints().iter().zip(answers).collect())?;
    if let Some(directory) = &session.directory {
        add_program(&mut health, directory);
        add_server(&mut health, directory);
    }
    let printed = print(&mut session.out, &health);
    let failing = health.findings.iter().filter(|found| found.level == health.state);
    let mut checks: Vec<&str> = failing.map(|found| found.check.as_str()).collect();
    checks.dedup();
    let code = match health.state.as_str() {
        "healthy" | "warning" => return printed,
        "unavailable" => "no_quorum",
        _ => "degraded",
    };
    let message = format!("the cluster is {}: see {}", health.state, checks.join(", "));
    Err(CliError::request(code, message))
}

/// Adds that no program runs in a directory. A reader has tried none of the things that only the program does.
fn add_program(health: &mut Health, directory: &Directory) {
    let Some(absence) = directory.absence() else {
        return;
    };
    let mut message = format!("{absence}. A command has opened the store");
    if directory.is_reader && directory.is_member {
        // A reader asks no other member, and would report them all as lost.
        health.findings.clear();
        message += ", and has not checked the cluster: ask one of its running nodes";
    } else if directory.is_reader {
        health
            .findings
            .retain(|found| !OF_PROGRAM.contains(&found.check.as_str()));
        message += &format!(", and has not checked: {}", OF_PROGRAM.join(", "));
    }
    // The finding about the server says why nothing runs.
    if matches!(directory.server, Some(Err(_))) && !directory.is_down() {
        return;
    }
    let (level, advice) = match (directory.is_down(), directory.program) {
        (true, _) => ("unavailable", Some("start the program")),
        (false, ProgramState::OnDemand) => ("ok", None),
        (false, _) => ("warning", Some("start the program")),
    };
    add(health, ("program", level), message, advice);
}

/// Adds whether a client can connect to `concord serve`. This command has tried that, as every client does.
fn add_server(health: &mut Health, directory: &Directory) {
    let cause = match &directory.server {
        None => return,
        Some(Ok(())) => {
            return add(
                health,
                ("program", "ok"),
                "the server accepts clients".to_owned(),
                None,
            );
        }
        Some(Err(cause)) => cause,
    };
    // Wrong settings have their own level, on which scripts rely.
    let is_of_settings = |found: &Finding| found.check == "settings" && found.level == "degraded";
    let level = match health.findings.iter().any(is_of_settings) {
        true => "degraded",
        false => "unavailable",
    };
    let message = format!("no client can connect: {cause}");
    add(
        health,
        ("program", level),
        message,
        Some("correct that, and ask again"),
    );
}

fn add(health: &mut Health, (check, level): (&str, &str), message: String, advice: Option<&str>) {
    health.findings.push(Finding {
        check: check.to_owned(),
        level: level.to_owned(),
        node_id: None,
        message,
        advice: advice.map(str::to_owned),
        secondary: false,
        silent_member: false,
    });
    let has = |level: &&str| *level != "ok" && health.findings.iter().any(|found| found.level == *level);
    let state = LEVELS.into_iter().find(has).unwrap_or("healthy");
    state.clone_into(&mut health.state);
}

async fn ask(node: &Client) -> Result<Health, CliError> {
    Ok(node.send(&Request::get("/api/v1/cluster/health")).await?.data()?)
}

/// Returns the first answer with a quorum, or else the first answer, with findings about the other endpoints.
fn combined(mut answers: Vec<(&String, Result<Health, CliError>)>) -> Result<Health, CliError> {
    answers.sort_by_key(|(_, answer)| {
        answer
            .as_ref()
            .map_or(2, |health| u8::from(health.state == "unavailable"))
    });
    let mut answers = answers.into_iter();
    let (first, health) = answers
        .next()
        .ok_or_else(|| CliError::Usage("there is no endpoint".to_owned()))?;
    let mut health = health?;
    let (endpoints, findings) = (answers.len() + 1, health.findings.len());
    let silent = health.findings.iter().filter(|found| found.silent_member).count();
    let is_unreachable =
        |answer: &Result<_, CliError>| answer.as_ref().is_err_and(|it| it.code() == "unreachable");
    let unreachable = answers
        .as_slice()
        .iter()
        .filter(|(_, answer)| is_unreachable(answer));
    let is_explained = unreachable.count() <= silent;
    for (endpoint, answer) in answers {
        let secondary = is_explained && is_unreachable(&answer);
        let (level, message, advice) = match answer {
            // The check of the members shows whether its node is down, and whether that node votes.
            Err(error) => (
                "warning",
                format!("{endpoint} gave no result: {error}"),
                "if its node runs, check this address and the node's http.listen",
            ),
            Ok(other) if other.cluster_id.is_some() && other.cluster_id != health.cluster_id => (
                "degraded",
                format!("{endpoint} belongs to another cluster than {first}"),
                "correct the endpoints; if they are right, two clusters have formed: run `concord cluster choose`",
            ),
            Ok(other) if other.state == "unavailable" && health.state != "unavailable" => (
                "warning",
                format!("{endpoint} accepts no writes"),
                "run `concord health` with only this endpoint",
            ),
            Ok(_) => continue,
        };
        if health.state == "healthy" || health.state == "warning" {
            level.clone_into(&mut health.state);
        }
        health.findings.push(Finding {
            check: "endpoints".to_owned(),
            level: level.to_owned(),
            node_id: None,
            message,
            advice: Some(advice.to_owned()),
            secondary,
            silent_member: false,
        });
    }
    if endpoints > 1 && health.findings.len() == findings {
        health.findings.push(Finding {
            check: "endpoints".to_owned(),
            level: "ok".to_owned(),
            node_id: None,
            message: format!("all {endpoints} endpoints answer, and none belongs to another cluster"),
            advice: None,
            secondary: false,
            silent_member: false,
        });
    }
    Ok(health)
}

fn print(out: &mut Out, health: &Health) -> Result<(), CliError> {
    if out.is_json() {
        out.body(health)?;
        return out.flush();
    }
    // A table would cut long messages.
    for found in causes_first(&health.findings) {
        out.line(shown(&format!(
            "{:<12} {:<13} {}",
            found.level, found.check, found.message
        )))?;
        if let Some(advice) = &found.advice {
            out.line(shown(&format!("{:<26} to do: {advice}", "")))?;
        }
    }
    if !health.clusters.is_empty() {
        print_clusters(out, &health.clusters)?;
    }
    let state = match health.state.as_str() {
        "warning" => "healthy, with warnings",
        state => state,
    };
    out.line(format!("the cluster is {state}"))?;
    out.flush()
}

/// Returns the findings with the most serious first, and one finding for all that only follow from others.
fn causes_first(findings: &[Finding]) -> Vec<Finding> {
    let (mut secondary, mut shown): (Vec<_>, Vec<_>) =
        findings.iter().cloned().partition(|found| found.secondary);
    secondary.retain(|found| shown.iter().all(|other| other.check != found.check));
    let mut checks: Vec<&str> = secondary.iter().map(|found| found.check.as_str()).collect();
    checks.dedup();
    if !checks.is_empty() {
        // Most advice only points to the cause. No other finding names an older release that answers.
        let advice = secondary.iter().filter(|found| found.check != "endpoints");
        let mut advice = advice.filter_map(|found| found.advice.clone());
        shown.push(Finding {
            check: "incomplete".to_owned(),
            level: "warning".to_owned(),
            node_id: None,
            message: format!(
                "these checks could not run on every member: {}",
                checks.join(", ")
            ),
            advice: advice.find(|advice| !advice.starts_with("see the check")),
            secondary: true,
            silent_member: false,
        });
    }
    shown.sort_by_key(|found| LEVELS.iter().position(|level| *level == found.level));
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_with_a_quorum_decides_and_other_endpoints_add_findings() {
        let endpoint = "a:1".to_owned();
        let of = |answers: &[Option<(&str, &str)>]| {
            let answer = |(node_id, answer): (u64, &Option<(&str, &str)>)| {
                let health = answer.map(|(state, cluster)| Health {
                    state: state.to_owned(),
                    node_id,
                    cluster_id: Some(cluster.to_owned()),
                    findings: Vec::new(),
                    clusters: Vec::new(),
                });
                (
                    &endpoint,
                    health.ok_or_else(|| CliError::request("unreachable", "refused")),
                )
            };
            let health = combined((1..).zip(answers).map(answer).collect()).ok()?;
            Some(format!(
                "{} by {}, {}",
                health.state,
                health.node_id,
                health.findings.len()
            ))
        };
        let (healthy, cut_off) = (Some(("healthy", "c")), Some(("unavailable", "c")));
        assert_eq!(
            of(&[cut_off, Some(("degraded", "c"))]).unwrap(),
            "degraded by 2, 1"
        );
        assert_eq!(of(&[None, healthy]).unwrap(), "warning by 2, 1");
        assert_eq!(of(&[None, cut_off]).unwrap(), "unavailable by 2, 1");
        assert_eq!(
            of(&[healthy, Some(("healthy", "d")), None]).unwrap(),
            "degraded by 1, 2"
        );
        assert_eq!(of(&[None, None]), None);
    }
}
