//! The file in which `run` keeps its last variables for an outage. `run` decides when they serve.

use std::collections::BTreeMap;
use std::io::{self, Read as _};
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::file;
use crate::os;

/// How every version of the file begins.
const START: &[u8] = b"{\"concord_cache\":";
const VERSION: u32 = 1;
/// More than any system accepts as an environment, with the escapes of JSON.
const CACHE_BYTES_MAX: u64 = 64 << 20;

/// The content. It has no revision and no time, so that a start without a change writes nothing.
#[derive(Deserialize, Serialize)]
struct Content<P, V> {
    concord_cache: u32,
    /// The endpoints or the directory. The id of the cluster would not help, because it is unknown in an outage.
    sources: P,
    prefixes: P,
    variables: V,
}

/// A file that is there already.
struct Existing {
    bytes: Vec<u8>,
    is_trusted: bool,
}

fn existing(path: &Path) -> io::Result<Option<Existing>> {
    let Some(found) = file::open(path)? else {
        return Ok(None);
    };
    let is_trusted = os::is_trusted(&found.metadata()?);
    let mut bytes = Vec::new();
    found.take(CACHE_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(Some(Existing { bytes, is_trusted }))
}

/// Keeps the variables that these sources have under these prefixes.
pub(super) fn store(
    path: &Path,
    sources: &[String],
    prefixes: &[String],
    variables: &[(&str, &str)],
) -> io::Result<()> {
    let content = serde_json::to_vec(&Content {
        concord_cache: VERSION,
        sources,
        prefixes,
        variables: variables.iter().copied().collect::<BTreeMap<_, _>>(),
    })?;
    if let Some(old) = existing(path)? {
        if old.is_trusted && old.bytes == content {
            return Ok(());
        }
        // A mistake in the path must not destroy another file.
        if !old.bytes.is_empty() && !old.bytes.starts_with(START) {
            return Err(io::Error::other(
                "it is not a cache: remove it, or choose another path",
            ));
        }
    }
    file::Candidate::new(path, &content, None)?.install()
}

/// Returns the variables that were kept for the same prefixes in the same order, and for at least one of these sources.
pub(super) fn load(
    path: &Path,
    sources: &[String],
    prefixes: &[String],
) -> io::Result<BTreeMap<String, String>> {
    let old = existing(path)?.ok_or_else(|| io::Error::other("it does not exist"))?;
    // Whoever writes the variables of a program controls it.
    if !old.is_trusted {
        return Err(io::Error::other(
            "another user owns it, or all users may write it",
        ));
    }
    // The message of the parser may quote a value.
    let unreadable = || io::Error::other("it is damaged, or not a cache of this release");
    let content: Content<Vec<String>, BTreeMap<String, String>> =
        serde_json::from_slice(&old.bytes).map_err(|_| unreadable())?;
    if content.concord_cache != VERSION {
        return Err(unreadable());
    }
    if !content.sources.iter().any(|source| sources.contains(source)) {
        return Err(io::Error::other("it is for other endpoints or another directory"));
    }
    if content.prefixes != prefixes {
        return Err(io::Error::other("it is for other prefixes"));
    }
    Ok(content.variables)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_cache_serves_only_the_same_prefixes_in_the_same_order() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("cache");
        let mut prefixes = ["a/", "b/"].map(str::to_owned);
        let variables = BTreeMap::from([("A".to_owned(), "1".to_owned())]);
        let sources = ["http://a:4000".to_owned()];
        store(&path, &sources, &prefixes, &[("A", "1")]).unwrap();
        assert_eq!(
            fs::read_to_string(&path).unwrap(),
            r#"{"concord_cache":1,"sources":["http://a:4000"],"prefixes":["a/","b/"],"variables":{"A":"1"}}"#
        );
        assert_eq!(load(&path, &sources, &prefixes).unwrap(), variables);
        prefixes.reverse();
        assert!(load(&path, &sources, &prefixes).is_err());
    }

    #[test]
    fn another_file_is_neither_replaced_nor_quoted() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("app.json");
        fs::write(&path, "\"secret\"").unwrap();
        assert!(store(&path, &[], &[], &[]).is_err());
        assert!(!load(&path, &[], &[]).unwrap_err().to_string().contains("secret"));
        assert_eq!(fs::read_to_string(&path).unwrap(), "\"secret\"");
    }
}
