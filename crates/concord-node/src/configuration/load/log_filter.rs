//! Checks the filter of the log. `tracing` takes an unknown word for the name of a module, and then logs nothing.

/// The levels, each with the names that other programs have for it.
const LEVELS: [(&str, &[&str]); 6] = [
    ("off", &["0", "none"]),
    ("error", &["1", "err", "fatal", "critical", "crit", "panic"]),
    ("warn", &["2", "warning"]),
    ("info", &["3", "notice", "information"]),
    ("debug", &["4", "verbose"]),
    ("trace", &["5", "all"]),
];

/// The crates of the program, as far as a filter may name them.
const CRATES: [&str; 31] = [
    "concord_audit",
    "concord_auth",
    "concord_cli",
    "concord_connect",
    "concord_core",
    "concord_etcd",
    "concord_handle",
    "concord_http",
    "concord_input",
    "concord_kv",
    "concord_listener",
    "concord_net",
    "concord_node",
    "concord_query",
    "concord_raft",
    "concord_remote",
    "concord_server",
    "concord_value",
    "axum",
    "h2",
    "hyper",
    "hyper_util",
    "mio",
    "object_store",
    "openraft",
    "reqwest",
    "rustls",
    "tokio",
    "tonic",
    "tower",
    "tower_http",
];

const CHOICES: &str =
    "the levels are off, error, warn, info, debug and trace, alone or as in concord_raft=debug,info";

/// Returns the filter with the names of levels that `tracing` knows. Rejects one that matches no part of the program.
pub(super) fn parse(text: &str) -> Result<String, String> {
    // A filter of spans or fields has a syntax of its own, which `tracing` checks.
    if text.contains('[') {
        return Ok(text.to_owned());
    }
    let parts = parts(text).map(directive).collect::<Result<Vec<_>, _>>()?;
    if parts.iter().all(|part| is_unknown(part)) {
        return Err(format!(
            "names no level and no part of the program with `{text}`: {CHOICES}"
        ));
    }
    Ok(parts.join(","))
}

/// Returns the filter for `tracing`: a directive for `concord_kv` also applies to the crates that it consists of.
pub fn expanded(filter: &str) -> String {
    let of_parts = filter
        .split(',')
        .filter_map(|part| part.strip_prefix("concord_kv"));
    let more = of_parts.map(|rest| format!(",concord_handle{rest},concord_node{rest}"));
    std::iter::once(filter.to_owned()).chain(more).collect()
}

/// Returns a warning about the first part of a valid filter that has no effect.
pub(super) fn warning(filter: &str) -> Option<String> {
    let part = parts(filter).find(|part| !filter.contains('[') && is_unknown(part))?;
    Some(format!(
        "has `{part}`, which names no level and no part of the program: {CHOICES}"
    ))
}

fn parts(text: &str) -> impl Iterator<Item = &str> {
    concord_input::value::items(text).filter(|part| !part.is_empty())
}

fn level(word: &str) -> Option<&'static str> {
    let word = word.trim().to_ascii_lowercase();
    let is_named = |(name, others): &&(&str, &[&str])| *name == word || others.contains(&word.as_str());
    LEVELS.iter().find(is_named).map(|(name, _)| *name)
}

fn directive(part: &str) -> Result<String, String> {
    // The name of a crate has underscores in a filter.
    let target = |name: &str| name.trim().replace('-', "_");
    match part.split_once('=') {
        None => Ok(level(part).map_or_else(|| target(part), str::to_owned)),
        Some((name, "")) => Ok(target(name)),
        Some((name, word)) => match level(word) {
            Some(level) => Ok(format!("{}={level}", target(name))),
            None => Err(format!("has the unknown level `{word}`: {CHOICES}")),
        },
    }
}

/// Returns whether a directive matches nothing. A target matches all modules whose names start with it.
fn is_unknown(part: &str) -> bool {
    let target = part.split('=').next().unwrap_or_default();
    let is_in = |name: &&str| match target.split_once("::") {
        Some((first, _)) => first == *name,
        None => name.starts_with(target),
    };
    level(part).is_none() && !CRATES.iter().any(is_in)
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_directive_for_the_embedded_store_reaches_its_crates() {
        assert_eq!(
            super::expanded("warn,concord_kv=info"),
            "warn,concord_kv=info,concord_handle=info,concord_node=info"
        );
    }
}
