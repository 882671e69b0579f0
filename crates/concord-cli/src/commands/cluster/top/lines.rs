//! Formats a picture as lines of text for the available width.

use concord_core::plural::counted;
use concord_input::size;

use super::frame::{Cluster, Frame, Node, NodeReport, Other};

/// A line of text with its style.
#[derive(Debug, PartialEq)]
pub(super) struct Line {
    text: String,
    pub(super) style: Style,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Style {
    Plain,
    Head,
    Good,
    Bad,
    Faint,
}

impl Line {
    fn new(text: impl Into<String>, style: Style, width: usize) -> Self {
        let text: String = text.into();
        let text = text.trim_end();
        Self {
            text: text.chars().take(width).collect(),
            style,
        }
    }

    pub(super) fn text(&self) -> &str {
        &self.text
    }
}

/// A column in the table of nodes.
struct Column {
    head: &'static str,
    /// If there is not enough room, the column with the highest rank is omitted first.
    rank: u8,
    is_number: bool,
    cell: fn(&NodeReport) -> String,
}

const COLUMNS: &[Column] = &[
    column("NODE", 0, |report| report.node_id.to_string()),
    text_column("ROLE", 0, |report| report.role.clone()),
    column("TERM", 4, |report| report.term.to_string()),
    text_column("READY", 1, |report| {
        if report.ready { "yes" } else { "NO" }.to_owned()
    }),
    column("LAG", 1, |report| maybe(report.lag_entries.map(count))),
    column("SILENT", 6, |report| maybe(report.silent_ms.map(milliseconds))),
    column("BACKLOG", 7, |report| count(report.unapplied_entries)),
    column("WRITES/S", 2, |report| rate(report.rates.writes_per_second)),
    column("READS/S", 2, |report| rate(report.rates.reads_per_second)),
    column("ERRORS/S", 2, |report| rate(report.rates.errors_per_second)),
    column("WRITE P50", 5, |report| seconds(report.rates.write_seconds_p50)),
    column("WRITE P99", 3, |report| seconds(report.rates.write_seconds_p99)),
    column("READ P99", 3, |report| {
        seconds(report.rates.read_wait_seconds_p99)
    }),
    column("SYNC P99", 3, |report| seconds(report.rates.log_sync_seconds_p99)),
    column("LOG", 6, |report| bytes(report.log_bytes)),
    column("MEMORY", 5, |report| bytes(report.memory_bytes)),
    column("WATCHES", 8, |report| {
        maybe(report.watches.map(|open| format!("{open:.0}")))
    }),
];

const fn column(head: &'static str, rank: u8, cell: fn(&NodeReport) -> String) -> Column {
    Column {
        head,
        rank,
        is_number: true,
        cell,
    }
}

const fn text_column(head: &'static str, rank: u8, cell: fn(&NodeReport) -> String) -> Column {
    Column {
        is_number: false,
        ..column(head, rank, cell)
    }
}

/// Returns all lines of the picture.
pub(super) fn of(frame: &Frame, width: usize) -> Vec<Line> {
    let mut lines = head(&frame.cluster, width);
    lines.push(Line::new("", Style::Plain, width));
    lines.extend(table(&frame.nodes, width));
    lines.extend(frame.others.iter().map(|other| absent(other, width)));
    if !frame.hot_prefixes.is_empty() {
        lines.push(Line::new("", Style::Plain, width));
        lines.push(Line::new("  WRITES/S  KEYS", Style::Head, width));
        lines.extend(frame.hot_prefixes.iter().map(|hot| {
            let text = format!("{:>10}  {}", rate(Some(hot.writes_per_second)), hot.prefix);
            Line::new(text, Style::Plain, width)
        }));
    }
    if !frame.warnings.is_empty() {
        lines.push(Line::new("", Style::Plain, width));
    }
    let warnings = frame.warnings.iter();
    lines.extend(warnings.map(|text| Line::new(format!("warning: {text}"), Style::Bad, width)));
    lines
}

fn head(cluster: &Cluster, width: usize) -> Vec<Line> {
    let id = cluster.cluster_id.as_deref().unwrap_or("none");
    let (leader, style) = match cluster.leader {
        Some(leader) => (format!("leader {leader}"), Style::Good),
        None => ("NO LEADER".to_owned(), Style::Bad),
    };
    let others = |count, kind| match count {
        0 => String::new(),
        count => format!(" + {}", counted(count, kind)),
    };
    let learners = others(cluster.learners, "learner") + &others(cluster.replicas, "replica");
    let changing = if cluster.changing_members {
        ", changing"
    } else {
        ""
    };
    let who = format!(
        "concord top   cluster {id}   {leader}   term {}   {}{learners}{changing}",
        cluster.term,
        counted(cluster.voters, "voter"),
    );
    let what = format!(
        "revision {}   {}   {} stored   {} history   {} writes/s   {} reads/s   {} errors/s",
        cluster.revision,
        counted(count(cluster.keys), "key"),
        size::text(cluster.stored_bytes),
        size::text(cluster.history_bytes),
        rate(cluster.writes_per_second),
        rate(cluster.reads_per_second),
        rate(cluster.errors_per_second),
    );
    vec![Line::new(who, style, width), Line::new(what, Style::Plain, width)]
}

/// Returns the table of the asked nodes. Columns that do not fit are omitted, never narrowed.
fn table(nodes: &[Node], width: usize) -> Vec<Line> {
    let endpoint = nodes
        .iter()
        .map(|node| node.endpoint.len())
        .max()
        .unwrap_or_default();
    let mut rows: Vec<(&Column, Vec<String>, usize)> = COLUMNS
        .iter()
        .map(|column| {
            let cells: Vec<String> = nodes
                .iter()
                .map(|node| node.report.as_ref().map(column.cell).unwrap_or_default())
                .collect();
            let longest = cells.iter().map(|cell| cell.chars().count()).max();
            let longest = longest.unwrap_or_default().max(column.head.len());
            // Formats cannot pad to more than this.
            (column, cells, longest.min(usize::from(u16::MAX)))
        })
        .collect();
    while rows.iter().map(|(_, _, wide)| wide + 2).sum::<usize>() + endpoint > width {
        let Some((last, _)) = rows
            .iter()
            .enumerate()
            .filter(|(_, (column, ..))| column.rank > 0)
            .max_by_key(|(_, (column, ..))| column.rank)
        else {
            break;
        };
        rows.remove(last);
    }
    let mut heads: String = rows
        .iter()
        .map(|(column, _, wide)| padded(column.head, *wide, column))
        .collect();
    heads.push_str("ENDPOINT");
    let mut lines = vec![Line::new(heads, Style::Head, width)];
    for (at, node) in nodes.iter().enumerate() {
        let text = match &node.error {
            Some(error) => format!("   ?  {}  {error}", node.endpoint),
            None => {
                let cells = rows.iter().map(|(column, cells, wide)| {
                    padded(
                        cells.get(at).map(String::as_str).unwrap_or_default(),
                        *wide,
                        column,
                    )
                });
                cells.collect::<String>() + &node.endpoint
            }
        };
        lines.push(Line::new(text, style_of(node), width));
        if let Some(reason) = node.report.as_ref().and_then(|report| report.reason.as_deref()) {
            lines.push(Line::new(format!("      {reason}"), Style::Bad, width));
        }
    }
    lines
}

fn padded(text: &str, wide: usize, column: &Column) -> String {
    if column.is_number {
        format!("{text:>wide$}  ")
    } else {
        format!("{text:<wide$}  ")
    }
}

fn style_of(node: &Node) -> Style {
    match &node.report {
        Some(report) if !report.ready => Style::Bad,
        Some(report) if report.role == "leader" => Style::Good,
        Some(_) => Style::Plain,
        None => Style::Bad,
    }
}

fn absent(other: &Other, width: usize) -> Line {
    let role = match (other.voter, other.replica) {
        (true, _) => "voter",
        (false, true) => "replica",
        (false, false) => "learner",
    };
    let text = format!(
        "{:>4}  {role}  not among the endpoints that answer; address {}, {} behind, silent for {}",
        other.node_id,
        other.peer_address,
        counted(maybe(other.lag_entries.map(count)), "entry"),
        maybe(other.silent_ms.map(milliseconds)),
    );
    Line::new(text, Style::Faint, width)
}

fn maybe(text: Option<String>) -> String {
    text.unwrap_or_else(|| "-".to_owned())
}

fn rate(rate: Option<f64>) -> String {
    maybe(rate.map(|rate| match rate {
        rate if rate >= 99_999.5 => format!("{:.0}k", rate / 1_000.0),
        rate if rate >= 10.0 || rate == 0.0 => format!("{rate:.0}"),
        rate => format!("{rate:.1}"),
    }))
}

fn seconds(length: Option<f64>) -> String {
    maybe(length.map(|length| match length {
        length if length >= 1.0 => format!("{length:.2} s"),
        length if length >= 0.000_999_5 => format!("{:.1} ms", length * 1e3),
        length => format!("{:.0} µs", length * 1e6),
    }))
}

fn milliseconds(length: u64) -> String {
    if length < 10_000 {
        format!("{length} ms")
    } else {
        format!("{} s", length / 1_000)
    }
}

/// Formats a metric that counts bytes.
#[expect(clippy::cast_possible_truncation, reason = "a number of bytes is whole")]
fn bytes(metric: Option<f64>) -> String {
    metric.map_or_else(|| "-".to_owned(), |bytes| size::text(bytes as u64))
}

/// Formats a number with separated thousands.
fn count(number: u64) -> String {
    let digits = number.to_string();
    let mut out = String::new();
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            out.push(',');
        }
        out.push(digit);
    }
    out
}

#[cfg(test)]
pub(super) mod tests;
