//! Lists the facts of each public item. The library `public-api` writes the signatures.
//!
//! That library reads one crate, and lists private items too. So it gets an extract of each crate, with only the public
//! items. Each item has one name in all extracts, which stays the same when the item moves.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::Path;

use serde_json::{Value, json};

use crate::Failure;
use crate::crates::{Crates, FORMAT, ItemId, Scope, ids, is_hidden};
use crate::listing::{Listing, OPEN};

/// The name of the only module of an extract.
const ROOT: &str = "EXTRACT";
/// The traits that no program can name in stable Rust.
const UNSTABLE: [&str; 4] = ["Freeze", "StructuralPartialEq", "TrivialClone", "UnsafeUnpin"];
/// The lists of an item's members, below its kind. `true`: only the members that say `pub` are public.
const MEMBERS: [(&str, bool); 7] = [
    ("/struct/kind/plain/fields", true),
    ("/struct/kind/tuple", true),
    ("/enum/variants", false),
    ("/variant/kind/struct/fields", false),
    ("/variant/kind/tuple", false),
    ("/trait/items", false),
    ("/impl/items", true),
];

/// Lists the items of all crates in a scope. An item keeps its name in `released`. Writes a temporary file into `scratch`.
pub(crate) fn all(
    crates: &Crates,
    released: &Listing,
    scope: Scope,
    scratch: &Path,
) -> Result<Listing, Failure> {
    let (mut listing, mut names) = (Listing::default(), BTreeMap::new());
    let in_scope = crates.public_paths(scope);
    let mut omitted = Vec::new();
    for (id, paths) in crates.public_paths(Scope::All) {
        let rank = |path: &&String| {
            (
                !released.has(path),
                !path.starts_with(crates.name(id.0)),
                path.len(),
            )
        };
        let name = paths.iter().min_by_key(rank).ok_or("an item has no path")?;
        // A module matters only as a part of the paths of its items.
        if crates.item(id)["inner"]["module"].is_null() {
            let listed: Vec<_> = in_scope
                .get(&id)
                .into_iter()
                .flat_map(|them| them & &paths)
                .collect();
            if listed.is_empty() {
                omitted.push(name.clone());
            }
            for path in listed.iter().filter(|path| *path != name) {
                listing.add(name, format!("at {path}"));
            }
            names.insert(id, name.clone());
        }
    }
    for krate in 0..crates.all.len() {
        let (index, owners) = (BTreeMap::new(), HashMap::new());
        let extract = Extract {
            crates,
            names: &names,
            krate,
            scope,
            index,
            owners,
            listing: &mut listing,
        };
        extract.list(&scratch.join("extract.json"))?;
    }
    // Only now, because other signatures need the names of these items.
    omitted.iter().for_each(|item| listing.remove(item));
    Ok(listing.reachable())
}

struct Extract<'a> {
    crates: &'a Crates,
    names: &'a BTreeMap<ItemId, String>,
    krate: usize,
    scope: Scope,
    index: BTreeMap<u64, Value>,
    /// The name under which an item is listed, by the ids of its parent and of itself.
    owners: HashMap<(u64, u64), &'a str>,
    listing: &'a mut Listing,
}

impl<'a> Extract<'a> {
    fn list(mut self, file: &Path) -> Result<(), Failure> {
        let (krate, root) = (self.krate, self.crates.all[self.krate].root);
        let own = self.names.range((krate, 0)..=(krate, u64::MAX));
        for (id, name) in own.clone() {
            let mut item = self.crates.item(*id);
            item["name"] = json!(name);
            self.add((root, id.1), item, name);
        }
        let mut module = self.crates.item((krate, root));
        module["name"] = json!(ROOT);
        module["inner"]["module"]["items"] = own.map(|(id, _)| id.1).collect();
        self.index.insert(root, module);
        let mentioned: BTreeSet<u64> = self
            .index
            .values()
            .flat_map(|item| mentions(&item["inner"]))
            .collect();
        let path = |id| {
            Some((
                id,
                json!({ "crate_id": 0, "kind": "struct", "path": [self.type_name(id)?] }),
            ))
        };
        let paths: BTreeMap<u64, Value> = mentioned.into_iter().filter_map(path).collect();
        let extract = json!({
            "root": root, "index": self.index, "paths": paths, "external_crates": {}, "includes_private": false,
            "target": { "triple": "", "target_features": [] }, "format_version": FORMAT,
        });
        std::fs::write(file, extract.to_string())?;
        let builder = public_api::Builder::from_rustdoc_json(file).include_function_parameter_names(false);
        for item in builder.sorted(false).build()?.items() {
            let place = item
                .parent_id()
                .map(|parent| (parent.0.into(), item.id().0.into()));
            if let Some(owner) = place.and_then(|place| self.owners.get(&place)) {
                self.listing
                    .add_signature(owner, &item.to_string().replace(&format!("{ROOT}::"), ""));
            }
        }
        Ok(std::fs::remove_file(file)?)
    }

    /// Returns the name of a type in signatures. The modules of other projects are omitted, because they may change.
    fn type_name(&self, id: u64) -> Option<String> {
        let own = self
            .crates
            .resolve((self.krate, id))
            .and_then(|id| self.names.get(&id));
        own.cloned().or_else(|| {
            let path = &self.crates.all[self.krate].paths.get(&id)?.path;
            match (path.first()?.as_str(), path.last()?) {
                ("core" | "alloc" | "std", name) => Some(name.clone()),
                (krate, name) => Some(format!("{krate}::{name}")),
            }
        })
    }

    /// Adds an item with its public members and implementations.
    fn add(&mut self, (parent, id): (u64, u64), mut item: Value, owner: &'a str) {
        let (mut members, mut has_private) = (Vec::new(), false);
        for (pointer, needs_pub) in MEMBERS {
            let Some(Value::Array(list)) = item["inner"].pointer_mut(pointer) else {
                continue;
            };
            for slot in list.iter_mut() {
                let Some(member_id) = slot.as_u64() else { continue };
                let member = self.crates.item((self.krate, member_id));
                if !needs_pub || member["visibility"] == "public" || member["inner"]["assoc_type"].is_object()
                {
                    members.extend(
                        member["name"]
                            .as_str()
                            .filter(|_| !is_provided(&member))
                            .map(str::to_owned),
                    );
                    self.add((id, member_id), member, owner);
                } else {
                    (*slot, has_private) = (Value::Null, true);
                }
            }
            // A private field of a tuple only counts for the position of the public ones.
            list.retain(|slot| !slot.is_null() || (pointer.ends_with("tuple") && !members.is_empty()));
        }
        for pointer in ["/struct/impls", "/enum/impls", "/trait/implementations"] {
            for block in item["inner"].pointer(pointer).map(ids).unwrap_or_default() {
                let content = self.crates.item((self.krate, block));
                // The attribute of a block also hides its functions.
                let is_listed = self.scope == Scope::All || !is_hidden(&content);
                if let Some(owner) = self.owner_of(&content["inner"]["impl"]).filter(|_| is_listed) {
                    self.add((id, block), content, owner);
                }
            }
        }
        let block = &item["inner"]["impl"];
        if block.is_object() && block["trait"].is_null() && members.is_empty() {
            return;
        }
        if let Some(fact) = exhaustive(&item, members).filter(|_| !has_private) {
            self.listing.add(owner, fact);
        }
        (item["docs"], item["span"], item["links"]) = (Value::Null, Value::Null, json!({}));
        if self.scope == Scope::All || !is_hidden(&item) {
            self.owners.insert((parent, id), owner);
        }
        self.index.insert(id, item);
    }

    /// Returns the item under which an implementation is listed. `None`: no program can depend on it.
    fn owner_of(&self, block: &Value) -> Option<&'a str> {
        let is_unstable = block["trait"]["path"]
            .as_str()
            .is_some_and(|name| UNSTABLE.contains(&name));
        if is_unstable || block["is_negative"] == true || !block["blanket_impl"].is_null() {
            return None;
        }
        let types = [&block["for"], &block["trait"]].into_iter().flat_map(mentions);
        let ours = types.filter_map(|id| self.crates.resolve((self.krate, id)));
        let names: Option<Vec<&'a String>> = ours.map(|id| self.names.get(&id)).collect();
        names?.into_iter().next().map(String::as_str)
    }
}

/// Returns whether a trait has a default for this item.
fn is_provided(member: &Value) -> bool {
    let inner = &member["inner"];
    let has_default = inner["function"]["has_body"] == true || !inner["assoc_const"]["value"].is_null();
    has_default && member["visibility"] == "default"
}

/// Returns the fact that lists all members of an item, if a program must name all of them.
fn exhaustive(item: &Value, mut members: Vec<String>) -> Option<String> {
    if item["attrs"].as_array()?.contains(&json!("non_exhaustive")) {
        return None;
    }
    members.sort();
    let (inner, members) = (&item["inner"], members.join(", "));
    match inner.as_object()?.keys().next()?.as_str() {
        "struct" if members.is_empty() => Some("has no fields".to_owned()),
        "struct" | "enum" => Some(format!("{OPEN}{{{members}}}")),
        "trait" => Some(format!("requires {{{members}}}")),
        "variant" if inner["variant"]["kind"]["struct"].is_object() => {
            Some(format!("variant {} {{{members}}}", item["name"].as_str()?))
        }
        "variant" if members.is_empty() => Some(format!("unit {}", item["name"].as_str()?)),
        _ => None,
    }
}

/// Returns the ids of the types and traits in a part of an item, outer ones first.
fn mentions(part: &Value) -> Vec<u64> {
    if let Some(fields) = part.as_object() {
        return part["id"]
            .as_u64()
            .into_iter()
            .chain(fields.values().flat_map(mentions))
            .collect();
    }
    part.as_array().into_iter().flatten().flat_map(mentions).collect()
}
