//! `concord health`: prints the findings of a node that has asked all members, and fails if the cluster is degraded.
//!
//! Every endpoint is asked, because one node may be cut off from a cluster that works.

use std::cmp::Reverse;

use concord_kv::cluster::HealthLevel::{self, Degraded, Unavailable, Warning};
use concord_kv::cluster::{Health, HealthFinding};
use concord_kv::interface::admin::CheckHealth;
use concord_kv::interface::directory::ProgramState;
use futures::future::join_all;

use super::choose::print_clusters;
use crate::directory::Directory;
use crate::error::CliError;
use crate::escape::shown;
use crate::output::Out;
use crate::request_target::Target;
use crate::session::Session;

/// The checks whose results depend on the process of the program.
const OF_PROGRAM: [&str; 3] = ["audit", "encryption", "memory"];

/// `concord health`
pub(crate) async fn health(session: &mut Session) -> Result<(), CliError> {
    let nodes = session.target.each();
    let answers = join_all(nodes.iter().map(ask)).await;
    let mut health = combined(session.target.endpoints().iter().zip(answers).collect())?;
    if let Some(directory) = &session.directory {
        add_program(&mut health, directory);
        add_server(&mut health, directory);
    }
    let printed = print(&mut session.out, &health);
    let failing = health.findings.iter().filter(|found| found.level == health.level);
    let mut checks: Vec<&str> = failing.map(|found| found.check.as_str()).collect();
    checks.dedup();
    if health.level < Degraded {
        return printed;
    }
    let code = if health.level == Unavailable {
        "no_quorum"
    } else {
        "degraded"
    };
    let message = format!(
        "the cluster is {}: see {}",
        health.level.name(),
        checks.join(", ")
    );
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
        (true, _) => (Unavailable, Some("start the program")),
        (false, ProgramState::OnDemand) => (HealthLevel::Ok, None),
        (false, _) => (Warning, Some("start the program")),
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
                ("program", HealthLevel::Ok),
                "the server accepts clients".to_owned(),
                None,
            );
        }
        Some(Err(cause)) => cause,
    };
    // Wrong settings have their own level, on which scripts rely.
    let is_of_settings = |found: &HealthFinding| found.check == "settings" && found.level == Degraded;
    let level = match health.findings.iter().any(is_of_settings) {
        true => Degraded,
        false => Unavailable,
    };
    let message = format!("no client can connect: {cause}");
    add(
        health,
        ("program", level),
        message,
        Some("correct that, and ask again"),
    );
}

fn add(health: &mut Health, (check, level): (&str, HealthLevel), message: String, advice: Option<&str>) {
    health
        .findings
        .push(HealthFinding::new(check, level, message, advice));
    let levels = health.findings.iter().map(|found| found.level);
    health.level = levels.fold(HealthLevel::Ok, Ord::max);
}

async fn ask(node: &Target) -> Result<Health, CliError> {
    Ok(node.ask(CheckHealth).await?)
}

/// Returns the first answer with a quorum, or else the first answer, with findings about the other endpoints.
fn combined(mut answers: Vec<(&String, Result<Health, CliError>)>) -> Result<Health, CliError> {
    answers.sort_by_key(|(_, answer)| {
        answer
            .as_ref()
            .map_or(2, |health| u8::from(health.level == Unavailable))
    });
    let mut answers = answers.into_iter();
    let (first, health) = answers
        .next()
        .ok_or_else(|| CliError::Usage("there is no endpoint".to_owned()))?;
    let mut health = health?;
    let (endpoints, findings) = (answers.len() + 1, health.findings.len());
    let silent = health
        .findings
        .iter()
        .filter(|found| found.is_silent_member)
        .count();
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
                Warning,
                format!("{endpoint} gave no result: {error}"),
                "if its node runs, check this address and the node's http.listen",
            ),
            Ok(other) if other.cluster_id.is_some() && other.cluster_id != health.cluster_id => (
                Degraded,
                format!("{endpoint} belongs to another cluster than {first}"),
                "correct the endpoints; if they are right, two clusters have formed: run `concord cluster choose`",
            ),
            Ok(other) if other.level == Unavailable && health.level != Unavailable => (
                Warning,
                format!("{endpoint} accepts no writes"),
                "run `concord health` with only this endpoint",
            ),
            Ok(_) => continue,
        };
        if health.level < Degraded {
            health.level = level;
        }
        let mut finding = HealthFinding::new("endpoints", level, message, Some(advice));
        finding.is_secondary = secondary;
        health.findings.push(finding);
    }
    if endpoints > 1 && health.findings.len() == findings {
        let message = format!("all {endpoints} endpoints answer, and none belongs to another cluster");
        health
            .findings
            .push(HealthFinding::new("endpoints", HealthLevel::Ok, message, None));
    }
    Ok(health)
}

fn print(out: &mut Out, health: &Health) -> Result<(), CliError> {
    if out.is_json() {
        let mut json = serde_json::to_value(health).unwrap_or_default();
        // The figures of the members are for the console.
        if let Some(fields) = json.as_object_mut() {
            fields.remove("members");
        }
        out.json(&json)?;
        return out.flush();
    }
    // A table would cut long messages.
    for found in causes_first(&health.findings) {
        out.line(shown(&format!(
            "{:<12} {:<13} {}",
            found.level.name(),
            found.check,
            found.message
        )))?;
        if let Some(advice) = &found.advice {
            out.line(shown(&format!("{:<26} to do: {advice}", "")))?;
        }
    }
    if !health.clusters.is_empty() {
        print_clusters(out, &health.clusters)?;
    }
    let state = if health.level == HealthLevel::Ok {
        "healthy"
    } else if health.level == Warning {
        "healthy, with warnings"
    } else {
        health.level.name()
    };
    out.line(format!("the cluster is {state}"))?;
    out.flush()
}

/// Returns the findings with the most serious first, and one finding for all that only follow from others.
fn causes_first(findings: &[HealthFinding]) -> Vec<HealthFinding> {
    let (mut secondary, mut shown): (Vec<_>, Vec<_>) =
        findings.iter().cloned().partition(|found| found.is_secondary);
    secondary.retain(|found| shown.iter().all(|other| other.check != found.check));
    let mut checks: Vec<&str> = secondary.iter().map(|found| found.check.as_str()).collect();
    checks.dedup();
    if !checks.is_empty() {
        // Most advice only points to the cause. No other finding names an older release that answers.
        let advice = secondary.iter().filter(|found| found.check != "endpoints");
        let mut advice = advice.filter_map(|found| found.advice.clone());
        let advice = advice.find(|advice| !advice.starts_with("see the check"));
        let message = format!(
            "these checks could not run on every member: {}",
            checks.join(", ")
        );
        shown.push(HealthFinding::new(
            "incomplete",
            Warning,
            message,
            advice.as_deref(),
        ));
    }
    shown.sort_by_key(|found| Reverse(found.level));
    shown
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_node_with_a_quorum_decides_and_other_endpoints_add_findings() {
        let endpoint = "a:1".to_owned();
        let of = |answers: &[Option<(&str, &str)>]| {
            let answer = |(node_id, answer): (u64, &Option<(&str, &str)>)| {
                let health = answer.map(|(state, cluster)| {
                    let health = json!({"state": state, "node_id": node_id, "cluster_id": cluster, "findings": [], "members": [], "clusters": []});
                    serde_json::from_value::<Health>(health).unwrap()
                });
                (
                    &endpoint,
                    health.ok_or_else(|| CliError::request("unreachable", "refused")),
                )
            };
            let health = combined((1..).zip(answers).map(answer).collect()).ok()?;
            Some(format!(
                "{} by {}, {}",
                health.level.name(),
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
