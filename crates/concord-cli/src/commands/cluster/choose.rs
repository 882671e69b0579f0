//! `concord cluster choose`: compares two clusters of one deployment, and keeps one. `concord health` shows the same table.

use std::io::{self, IsTerminal as _, Write as _};

use concord_kv::Revision;
use concord_kv::cluster::ClusterSummary;
use concord_kv::interface::admin::{ChoiceAnswer, Choose};

use crate::error::CliError;
use crate::escape::shown;
use crate::output::{Out, moment};
use crate::session::Session;

/// Returns whether an operator must still choose. With one cluster, the only warning is that of an unfinished choice.
const fn is_open(choice: &ChoiceAnswer) -> bool {
    !choice.done && (choice.clusters.len() > 1 || !choice.warnings.is_empty())
}

pub(crate) async fn run(
    session: &mut Session,
    keep: Option<String>,
    plan: Option<String>,
) -> Result<(), CliError> {
    let mut choice = session.target.ask(Choose { keep, plan }).await?;
    let is_open = is_open(&choice);
    if session.out.is_json() {
        session.out.body(&choice)?;
    } else {
        print_clusters(&mut session.out, &choice.clusters)?;
        print_warnings(&mut session.out, &choice.warnings, &[])?;
        if is_open && io::stdin().is_terminal() && io::stderr().is_terminal() {
            session.out.flush()?;
            let chosen = ask(&choice.clusters)?;
            let request = Choose {
                keep: Some(chosen.cluster_id.clone()),
                plan: Some(chosen.plan.clone()),
            };
            let done = session.target.ask(request).await?;
            print_warnings(&mut session.out, &done.warnings, &choice.warnings)?;
            choice = done;
        }
        print_outcome(&mut session.out, &choice)?;
    }
    session.out.flush()?;
    match is_open && !choice.done {
        true => Err(CliError::Usage(
            "nothing was changed; to choose, add --keep CLUSTER --plan PLAN --yes".to_owned(),
        )),
        false => Ok(()),
    }
}

/// Asks on the terminal which cluster to keep.
fn ask(clusters: &[ClusterSummary]) -> Result<&ClusterSummary, CliError> {
    let failed = |error| CliError::io("cannot ask which cluster to keep", error);
    let mut terminal = io::stderr();
    write!(
        terminal,
        "The writes of the other clusters are given up, and their nodes keep their files.\n\
         Which cluster continues? Type its number: "
    )
    .and_then(|()| terminal.flush())
    .map_err(failed)?;
    let mut line = String::new();
    io::stdin().read_line(&mut line).map_err(failed)?;
    let mut numbered = (1_u32..).zip(clusters);
    let chosen = numbered.find(|(number, cluster)| {
        [&number.to_string(), &cluster.cluster_id]
            .iter()
            .any(|name| *name == line.trim())
    });
    let (_, chosen) =
        chosen.ok_or_else(|| CliError::Usage("no cluster was chosen: nothing was changed".to_owned()))?;
    Ok(chosen)
}

/// Prints one column for each cluster.
pub(super) fn print_clusters(out: &mut Out, clusters: &[ClusterSummary]) -> Result<(), CliError> {
    const FACTS: [&str; 8] = [
        "cluster",
        "state",
        "keys",
        "bytes",
        "last client write",
        "members",
        "revision",
        "node",
    ];
    let columns: Vec<[String; 8]> = clusters.iter().map(facts).collect();
    let numbers: Vec<String> = (1..=clusters.len()).map(|number| number.to_string()).collect();
    let head: Vec<&str> = std::iter::once("number")
        .chain(numbers.iter().map(String::as_str))
        .collect();
    let row = |(at, name): (usize, &str)| {
        let cells = columns.iter().filter_map(|column| column.get(at).cloned());
        std::iter::once(name.to_owned()).chain(cells).collect()
    };
    out.table(&head, FACTS.into_iter().enumerate().map(row))
}

fn facts(cluster: &ClusterSummary) -> [String; 8] {
    let known =
        |number: Option<u64>| number.map_or_else(|| "unknown".to_owned(), |number| number.to_string());
    let state = match (cluster.answering, cluster.serves) {
        (0, _) => "does not answer",
        (_, true) => "serves",
        (_, false) => "serves no client",
    };
    let last_write = match cluster.last_write {
        Some(at) => moment(Some(at.get())),
        None if cluster.has_own_writes => "unknown".to_owned(),
        None => "none since it began".to_owned(),
    };
    let members = match cluster.answering {
        0 => "unknown".to_owned(),
        answering => format!("{answering} of {} answer", cluster.members),
    };
    [
        cluster.cluster_id.clone(),
        state.to_owned(),
        known(cluster.keys),
        known(cluster.bytes),
        last_write,
        members,
        known(cluster.revision.map(Revision::get)),
        cluster.address.clone(),
    ]
}

fn print_warnings(out: &mut Out, warnings: &[String], printed: &[String]) -> Result<(), CliError> {
    let mut new = warnings.iter().filter(|warning| !printed.contains(warning));
    new.try_for_each(|warning| out.line(shown(&format!("warning: {warning}"))))
}

fn print_outcome(out: &mut Out, choice: &ChoiceAnswer) -> Result<(), CliError> {
    if let Some(id) = &choice.continued_as {
        return out.line(shown(&format!(
            "done: the chosen cluster serves as {id}. The nodes of the others keep their files in `given-up-ID`, and join it \
             without a vote. The choice covers no cluster that the table lacks"
        )));
    }
    if !is_open(choice) {
        return out.line("this node has found no second cluster, so there is nothing to choose");
    }
    for (number, cluster) in (1..)
        .zip(&choice.clusters)
        .filter(|(_, cluster)| cluster.answering > 0)
    {
        out.line(shown(&format!(
            "to keep {number}: concord cluster choose --keep {} --plan {} --yes",
            cluster.cluster_id, cluster.plan
        )))?;
    }
    Ok(())
}
