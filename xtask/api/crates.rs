//! Reads rustdoc's JSON of all published crates, and follows re-exports from one crate into another.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs;
use std::path::Path;

use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;

use crate::Failure;

/// The version of the JSON that `public-api` reads, and that the Rust of `rust-version` writes.
pub(crate) const FORMAT: u32 = 57;

/// The crates that are not published.
const INTERNAL: [&str; 6] = [
    "concord_bench",
    "concord_benches",
    "concord_checks",
    "concord_criterion",
    "concord_launch",
    "concord_sim",
];

/// An item: the position of its crate, and its id there.
pub(crate) type ItemId = (usize, u64);

#[derive(Deserialize)]
pub(crate) struct Crate {
    format_version: u32,
    pub(crate) root: u64,
    /// Most items are private, and are never parsed.
    index: HashMap<u64, Box<RawValue>>,
    pub(crate) paths: HashMap<u64, Definition>,
}

/// Where an item is defined, with private modules.
#[derive(Deserialize)]
pub(crate) struct Definition {
    crate_id: u32,
    pub(crate) path: Vec<String>,
    kind: String,
}

/// Which paths count.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Scope {
    All,
    /// Not those that only serve Concord's own crates: see `docs/reference/compatibility.md`.
    Promised,
}

pub(crate) struct Crates {
    pub(crate) all: Vec<Crate>,
    defined: HashMap<(Vec<String>, String), ItemId>,
}

impl Crates {
    pub(crate) fn read(directory: &Path) -> Result<Self, Failure> {
        let (mut all, mut defined) = (Vec::new(), HashMap::new());
        for file in fs::read_dir(directory)? {
            let file = file?.file_name().to_string_lossy().into_owned();
            let is_published = |name: &str| name.starts_with("concord_") && !INTERNAL.contains(&name);
            if !file.strip_suffix(".json").is_some_and(is_published) {
                continue;
            }
            let found: Crate = serde_json::from_str(&fs::read_to_string(directory.join(&file))?)?;
            if found.format_version != FORMAT {
                let (format, rust) = (found.format_version, env!("CARGO_PKG_RUST_VERSION"));
                return Err(format!(
                    "{file} has format {format}, not {FORMAT}: run this check with Rust {rust}"
                )
                .into());
            }
            for (id, item) in found.paths.iter().filter(|(_, item)| item.crate_id == 0) {
                defined.insert((item.path.clone(), item.kind.clone()), (all.len(), *id));
            }
            all.push(found);
        }
        Ok(Self { all, defined })
    }

    /// Returns an item, or null for one that rustdoc has omitted.
    pub(crate) fn item(&self, (krate, id): ItemId) -> Value {
        let parse = |raw: &RawValue| serde_json::from_str(raw.get()).expect("it was read as JSON");
        self.all[krate]
            .index
            .get(&id)
            .map_or(Value::Null, |raw| parse(raw))
    }

    /// Returns the definition of an item that a crate mentions. `None`: it is not from a published crate of ours.
    pub(crate) fn resolve(&self, (krate, id): ItemId) -> Option<ItemId> {
        match self.all[krate].paths.get(&id) {
            Some(item) if item.crate_id != 0 => {
                self.defined.get(&(item.path.clone(), item.kind.clone())).copied()
            }
            Some(_) | None => Some((krate, id)),
        }
    }

    pub(crate) fn name(&self, krate: usize) -> &str {
        let krate = &self.all[krate];
        &krate.paths[&krate.root].path[0]
    }

    /// Returns all paths by which a program can name each item. A public type without a path gets one with `_`,
    /// because a program can still receive it and call its methods.
    pub(crate) fn public_paths(&self, scope: Scope) -> BTreeMap<ItemId, BTreeSet<String>> {
        let mut paths = BTreeMap::new();
        for (krate, content) in self.all.iter().enumerate() {
            if scope == Scope::All || self.name(krate) != "concord_node" {
                self.walk((krate, content.root), self.name(krate), scope, &mut paths);
            }
        }
        for ((path, kind), id) in &self.defined {
            let is_type = matches!(kind.as_str(), "struct" | "enum" | "trait");
            if is_type && !paths.contains_key(id) && self.item(*id)["visibility"] == "public" {
                paths.insert(*id, [format!("{}::_::{}", path[0], path[path.len() - 1])].into());
            }
        }
        paths
    }

    fn walk(
        &self,
        module: ItemId,
        prefix: &str,
        scope: Scope,
        paths: &mut BTreeMap<ItemId, BTreeSet<String>>,
    ) {
        for id in ids(&self.item(module)["inner"]["module"]["items"]) {
            let item = self.item((module.0, id));
            if item["visibility"] != "public" {
                continue;
            }
            let import = &item["inner"]["use"];
            // An item of another project is listed as its `use`.
            let target = import["id"].as_u64().and_then(|id| self.resolve((module.0, id)));
            let target = target.unwrap_or((module.0, id));
            if scope == Scope::Promised && (is_hidden(&item) || is_hidden(&self.item(target))) {
                continue;
            }
            if import["is_glob"] == true {
                self.walk(target, prefix, scope, paths);
            } else if let Some(name) = import["name"].as_str().or(item["name"].as_str()) {
                let path = format!("{prefix}::{name}");
                self.walk(target, &path, scope, paths);
                paths.entry(target).or_default().insert(path);
            }
        }
    }
}

/// Returns whether an item has `#[doc(hidden)]`, or is a module called `interface`.
pub(crate) fn is_hidden(item: &Value) -> bool {
    let is_interface = item["name"] == "interface" && item["inner"]["module"].is_object();
    let mut attributes = item["attrs"].as_array().into_iter().flatten();
    is_interface || attributes.any(|attribute| attribute["other"] == "#[doc(hidden)]")
}

/// Returns the ids in a list.
pub(crate) fn ids(list: &Value) -> Vec<u64> {
    list.as_array()
        .into_iter()
        .flatten()
        .filter_map(Value::as_u64)
        .collect()
}
