//! Translates the `--initial-cluster*` flags into inputs of the life cycle, which decides how the node gets its cluster.

use concord_core::ids::NodeId;
use concord_etcd::members::{member_id, member_id_of_etcd};
use concord_kv::config::Founder;

use super::{Flags, Members, Translation, Url};

impl Translation {
    /// Sets the seeds. As in etcd, only a node without data needs a list that fits.
    pub(super) fn cluster(
        &mut self,
        flags: &Flags,
        name: &str,
        members: &Members,
        mut own: Vec<Url>,
    ) -> Result<(), String> {
        let joins = match flags.get("initial-cluster-state") {
            Some(value) if value.text == "existing" => true,
            Some(value) if value.text != "new" => return Err(value.wrong("must be new or existing")),
            Some(_) | None => false,
        };
        let others = members.iter().filter(|(member, _)| !joins || *member != name);
        let seeds: Vec<String> = others
            .filter_map(|(_, urls)| Some(urls.first()?.reached()))
            .collect();
        let is_forced = flags.is_on("force-new-cluster");
        match (joins, seeds.len()) {
            _ if is_forced => {}
            (true, 0) => self
                .overrides
                .set("--initial-cluster-state", "peers.wait", Some(true)),
            (false, 1) => {}
            _ => self.set_list(flags.get("initial-cluster"), "peers.seeds", &seeds),
        }
        let mut listed = members.get(name).cloned().unwrap_or_default();
        let texts: Vec<String> = listed.iter().map(Url::to_string).collect();
        let is_first = listed.first().map(Url::reached) == own.first().map(Url::reached);
        listed.sort();
        own.sort();
        self.first_id = if listed.is_empty() {
            Err(format!(
                "--initial-cluster has no member `{name}`, which is the --name of this one"
            ))
        } else if listed != own || !is_first {
            Err(format!(
                "--initial-cluster has {} for `{name}`, and --initial-advertise-peer-urls must be the same",
                texts.join(",")
            ))
        } else if is_forced && (joins || members.len() > 1) {
            Err("--force-new-cluster needs the data of a member, and the data directory has none".to_owned())
        } else if joins && seeds.is_empty() {
            Err("--initial-cluster-state existing needs other members in --initial-cluster".to_owned())
        } else {
            self.founder = (!joins).then(|| founder(flags, &texts));
            Ok(self
                .founder
                .as_ref()
                .and_then(|founder| Some(founder.ids.first()?.get())))
        };
        Ok(())
    }
}

fn founder(flags: &Flags, urls: &[String]) -> Founder {
    let token = flags.text("initial-cluster-token").unwrap_or("etcd-cluster");
    let ids = [member_id(urls, token), member_id_of_etcd(urls, token)].map(NodeId::new);
    let mut founder = Founder::new(ids.to_vec(), member_id(&[], token));
    // Without these flags, it is a single node for development, which starts at once.
    let names = ["initial-cluster", "initial-advertise-peer-urls"];
    founder.may_have_peers = names.iter().any(|name| flags.get(name).is_some());
    founder
}
