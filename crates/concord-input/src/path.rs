//! Finds the file or directory that a value means.
//!
//! A path that exists exactly as it is written always has priority. It may be a data directory, and another reading of
//! its name would start an empty store.

use std::path::{Component, Path, PathBuf, is_separator};

pub use crate::os::FileId;
use crate::os::HOME;
use crate::value::{Origin, clean, is_invisible, is_quote, name_of};

/// The ways to write the home directory.
const HOMES: [&str; 3] = ["~", "$HOME", "${HOME}"];

/// The path that a value means.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Resolved {
    /// The path to use. Empty if the value has nothing but quotes, spaces or a comment.
    pub path: String,
    /// Why the path is probably not the intended one. The text continues the name of the setting.
    pub warning: Option<String>,
}

/// A value that is no usable path. The text continues the name of the setting.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("has {0}: correct the path, or create it first if this is its name")]
pub struct UnclearPath(String);

/// Makes a path independent of the working directory, which any thread of the process may change. Follows no link. Blocks.
///
/// The path stays relative if this user may not search the parents of the working directory, because nothing else leads there.
pub fn make_absolute(path: &mut PathBuf) {
    if path.is_absolute() {
        return;
    }
    let Ok(working_directory) = std::env::current_dir() else {
        return;
    };
    if working_directory.metadata().is_err() {
        return;
    }
    if let Ok(absolute) = std::path::absolute(without_leading_parents(path, &working_directory)) {
        *path = absolute;
    }
}

/// Takes each `..` at the start of a path off the working directory, which a deploy may remove later. That directory has no
/// links. A later `..` stays, because it may follow one.
fn without_leading_parents(path: &Path, working_directory: &Path) -> PathBuf {
    let mut parts = path.components();
    if path.starts_with(".") {
        parts.next();
    }
    if !parts.as_path().starts_with("..") {
        return path.to_owned();
    }
    let mut parent = working_directory.to_owned();
    while parts.clone().next() == Some(Component::ParentDir) {
        parts.next();
        parent.pop();
    }
    parent.extend(parts);
    parent
}

/// Returns the [clean] value, with the home directory in place of `~` or `$HOME` at its start. Blocks.
///
/// # Errors
///
/// If the path does not exist, and has a character that is probably a mistake.
pub fn resolve(written: &str, origin: Origin) -> Result<Resolved, UnclearPath> {
    let meant = meant(clean(written, origin), home().as_deref());
    if meant.as_deref() == Ok(written) || Path::new(written).symlink_metadata().is_err() {
        return meant.map(|path| Resolved { path, warning: None });
    }
    let doubt = match meant {
        Ok(path) => format!("{path:?} is probably meant: stop the node before you move or remove it"),
        Err(UnclearPath(found)) => format!("it has {found}"),
    };
    Ok(Resolved {
        path: written.to_owned(),
        warning: Some(format!(
            "uses {written:?} as it is written, because that exists, although {doubt}"
        )),
    })
}

/// Does the same for a path in a file, which is relative to the directory of that file. Blocks.
///
/// # Errors
///
/// Those of [`resolve`].
pub fn resolve_in(directory: &Path, written: &str) -> Result<PathBuf, UnclearPath> {
    let as_written = directory.join(written);
    if as_written.symlink_metadata().is_ok() {
        return Ok(as_written);
    }
    Ok(directory.join(meant(clean(written, Origin::Other), home().as_deref())?))
}

fn home() -> Option<String> {
    std::env::var(HOME)
        .ok()
        .filter(|home| Path::new(home).is_absolute())
}

fn meant(text: &str, home: Option<&str>) -> Result<String, UnclearPath> {
    let below = |name: &&str| {
        let rest = text.strip_prefix(*name)?;
        (rest.is_empty() || rest.starts_with(is_separator)).then_some(rest)
    };
    let (start, rest) = match (HOMES.iter().find_map(below), home) {
        (Some(rest), Some(home)) => (home, rest),
        (Some(_), None) => return Err(UnclearPath(format!("`~` or `$HOME`, but {HOME} is not set"))),
        (None, _) => ("", text),
    };
    match mistake(rest) {
        Some(found) => Err(UnclearPath(found)),
        None => Ok(format!("{start}{rest}")),
    }
}

/// Names a part of a path that no shell has replaced or removed.
fn mistake(text: &str) -> Option<String> {
    let is_variable = |part: &str| {
        let name = part.strip_prefix('$');
        let is_name = name.is_some_and(|name| name.starts_with(|c: char| c.is_ascii_alphabetic()));
        is_name || part.contains("${") || part.contains("$(")
    };
    if text.split(is_separator).any(is_variable) {
        return Some("a `$`, but only `$HOME` at the start is replaced".to_owned());
    }
    if text.starts_with('~') && text.contains(is_separator) {
        return Some("a `~` before a name, but only `~/` is replaced".to_owned());
    }
    let first = text.chars().next().filter(|c| is_quote(*c));
    let is_alone = text.matches('"').count() == 1;
    let last = text.chars().next_back().filter(|c| *c == '"' && is_alone);
    let is_hidden = |c: &char| is_invisible(*c) || *c == char::REPLACEMENT_CHARACTER;
    first.or(last).or(text.chars().find(is_hidden)).map(name_of)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_home_directory_is_replaced() {
        for text in ["~/store", "$HOME/store", "${HOME}/store"] {
            assert_eq!(meant(text, Some("/u")).unwrap(), "/u/store");
            assert!(
                meant(text, None)
                    .unwrap_err()
                    .to_string()
                    .contains(&format!("{HOME} is not set"))
            );
        }
        for text in ["/srv/a$b", "/srv/~", "~store", "/srv/it's", "./data"] {
            assert_eq!(meant(text, Some("/u")).unwrap(), text);
        }
    }

    #[test]
    fn only_leading_parents_are_taken_off_the_working_directory() {
        for (written, meant) in [
            ("../data", "/srv/data"),
            ("./.././../data", "/data"),
            ("../../../data", "/data"),
            ("..", "/srv"),
            ("../link/../data", "/srv/link/../data"),
            ("link/../data", "link/../data"),
            ("..data", "..data"),
        ] {
            let path = without_leading_parents(Path::new(written), Path::new("/srv/app"));
            assert_eq!(path, Path::new(meant), "{written}");
        }
    }

    #[test]
    fn a_mistake_is_named() {
        for (text, named) in [
            ("\"/srv", "a quote (U+0022)"),
            ("/srv\"", "a quote (U+0022)"),
            ("/srv\r/a", "a carriage return"),
            ("/srv/$NAME", "`$`"),
            ("$HOMES/a", "`$`"),
            ("/srv/n-${ID}", "`$`"),
            ("~alice/a", "`~`"),
            ("/srv/\u{fffd}", "not UTF-8"),
        ] {
            let error = meant(text, Some("/u")).unwrap_err().to_string();
            assert!(error.contains(named), "{text}: {error}");
        }
    }

    #[test]
    fn a_path_that_exists_as_it_is_written_stays_with_a_warning() {
        let dir = tempfile::tempdir().unwrap();
        let plain = format!("{}/store", dir.path().display());
        std::fs::create_dir(&plain).unwrap();
        for (end, before) in [(" ", Some(&plain)), ("  # state", Some(&plain)), ("${ID}", None)] {
            let written = format!("{plain}{end}");
            let resolved = resolve(&written, Origin::Variable).ok();
            assert_eq!(resolved.map(|resolved| resolved.path).as_ref(), before);
            std::fs::create_dir(&written).unwrap();
            let resolved = resolve(&written, Origin::Variable).unwrap();
            assert_eq!(resolved.path, written);
            assert!(resolved.warning.unwrap().contains("as it is written"));
        }
        assert_eq!(resolve(&plain, Origin::Variable).unwrap().warning, None);
    }
}
