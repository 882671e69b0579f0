//! The output of `concord start` apart from the log: the addresses of the node, its first token, and the reason of a
//! failure.
//!
//! Service managers combine standard output and standard error into one stream. If the log is JSON, these lines are
//! also JSON objects with the fields of a log line, so that the whole stream has one format.

use std::io::Write as _;

use concord_cli::{CliError, Exit, Out, Output};
use concord_kv::Concord;
use concord_kv::interface::load::LogFormat;
use serde_json::{Value, json};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime as _, SystemTime};

/// Prints the addresses of the node, one on each line, for people and programs.
pub(super) fn addresses(concord: &Concord, data_dir: &str, format: LogFormat) -> Result<(), CliError> {
    let mut lines = vec![format!(
        "concord {} runs as node {} on {data_dir}",
        env!("CARGO_PKG_VERSION"),
        concord.node_id()
    )];
    let bound = [
        ("peers", concord.running().peers_listen_on()),
        ("gossip", concord.gossip_address()),
        ("http", concord.http_address()),
        ("etcd", concord.etcd_address()),
        ("metrics", concord.metrics_address()),
    ];
    let bound = bound.into_iter().filter_map(|(purpose, at)| Some((purpose, at?)));
    lines.extend(bound.map(|(purpose, at)| format!("{purpose} listening on {at}")));
    say(&lines, format)
}

/// Prints the first token, if this node has just created it and has saved it nowhere.
pub(super) async fn root(concord: Concord, format: LogFormat) {
    let Some(secret) = concord.root_token().await else {
        return;
    };
    let line = format!("root token, shown this once: {}", secret.expose());
    if let Err(error) = say(&[line], format) {
        tracing::error!(
            %error, "cannot print the root token: start with auth.root_token_file on a new data directory"
        );
    }
}

/// Returns an error to be printed. If the log is JSON, prints it here.
pub(super) fn failure(error: CliError, format: LogFormat) -> CliError {
    match format {
        LogFormat::Human => error,
        LogFormat::Json | _ => {
            let (report, _) = error.report(true);
            // If standard error is closed, the exit code still reports the failure.
            let _ = writeln!(std::io::stderr(), "{}", failed(&error.to_string(), &report));
            CliError::Exited(Exit::of(error.code()) as u8)
        }
    }
}

fn say(lines: &[String], format: LogFormat) -> Result<(), CliError> {
    let mut out = Out::new(Output::Table);
    for line in lines {
        out.line(shaped(line, format))?;
    }
    out.flush()
}

fn shaped(line: &str, format: LogFormat) -> String {
    match format {
        LogFormat::Human => line.to_owned(),
        LogFormat::Json | _ => logged("INFO", line).to_string(),
    }
}

/// Adds the fields of a log line to the JSON report of an error.
fn failed(message: &str, report: &str) -> Value {
    let mut line = logged("ERROR", message);
    if let (Value::Object(line), Ok(Value::Object(report))) = (&mut line, serde_json::from_str(report)) {
        line.extend(report);
    }
    line
}

/// Returns a line with the fields that the lines of the log have.
fn logged(level: &str, message: &str) -> Value {
    let mut now = String::new();
    // Writing to a string cannot fail.
    let _ = SystemTime.format_time(&mut Writer::new(&mut now));
    json!({"timestamp": now, "level": level, "fields": {"message": message}, "target": "concord"})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_objects_where_the_log_is_json() {
        let line = "concord runs on \"d\"";
        assert_eq!(shaped(line, LogFormat::Human), line);
        let object: Value = serde_json::from_str(&shaped(line, LogFormat::Json)).unwrap();
        assert_eq!(object["fields"]["message"], line);
        assert!(object["timestamp"].as_str().unwrap().ends_with('Z'), "{object}");
    }

    /// A program that collects logs selects lines by their level and time.
    #[test]
    fn the_reason_of_a_failure_is_an_error_of_the_log() {
        let error = CliError::Usage("no".to_owned());
        let line = failed(&error.to_string(), &error.report(true).0);
        let fields = [&line["level"], &line["fields"]["message"], &line["error"]["code"]];
        assert_eq!(fields, ["ERROR", "no", "usage"]);
        assert!(line["timestamp"].as_str().unwrap().ends_with('Z'), "{line}");
    }
}
