//! Tries the rule by which the other members compare the certificate of this one with its source address.

use std::path::Path;

use concord_etcd::members::Record;
use concord_net::tls::read_certificates;

use super::Findings;
use crate::etcd::flags::Flags;
use crate::etcd::stored_urls::address_of;

impl Findings {
    /// Adds each source address from which another member would reject this one.
    pub(super) fn add_sources(&mut self, flags: &Flags, members: &[Record]) {
        let path = flags.text("peer-client-cert-file");
        let Some(path) = path.or_else(|| flags.text("peer-cert-file")) else {
            return;
        };
        // The check of the flags reports a file that cannot be read.
        let certificates = read_certificates(Path::new(path)).unwrap_or_default();
        let Some(facts) = certificates.first() else { return };
        let urls = members.iter().flat_map(|member| &member.peer_urls);
        let all: Vec<String> = urls.filter_map(|url| address_of(url)).collect();
        let own = flags.text("name").unwrap_or("default");
        let others = members.iter().filter(|member| member.name != own);
        let targets: Vec<String> = others
            .filter_map(|member| address_of(member.peer_urls.first()?))
            .collect();
        let Ok(runtime) = tokio::runtime::Builder::new_current_thread().enable_all().build() else {
            self.warnings
                .push(format!("{path} was not compared with the address of this member"));
            return;
        };
        let tried = targets
            .iter()
            .map(|target| concord_net::rejected_source(facts, target, &all));
        let tried = runtime.block_on(futures::future::join_all(tried));
        // A reverse lookup can outlast its timeout.
        runtime.shutdown_background();
        // Only for a wildcard can etcd accept what Concord rejects. Otherwise the network probably translates the address.
        let has_wildcard = facts.hosts.iter().any(|host| host.starts_with("*."));
        for (target, tried) in targets.iter().zip(tried) {
            let target = target.escape_debug();
            match tried {
                Ok(None) => {}
                Ok(Some(source)) => {
                    let text = format!(
                        "the member at {target} would reject connections from {source}, because {path} has neither that \
                         address nor a host that resolves to it: add the address to the certificate, or give all members \
                         --peer-skip-client-san-verification"
                    );
                    match has_wildcard {
                        true => self.obstacles.push(text),
                        false => self.warnings.push(text),
                    }
                }
                Err(error) => self.warnings.push(format!(
                    "cannot check whether the member at {target} accepts {path}: {error}"
                )),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::etcd::flags::{Request, read};

    #[test]
    fn a_wildcard_that_covers_no_name_of_the_source_is_an_obstacle() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("peer.pem");
        let members = ["a", "b"].map(|name| Record {
            name: name.to_owned(),
            peer_urls: vec!["https://127.0.0.1:1".to_owned()],
            ..Record::default()
        });
        for (host, obstacles, warnings) in [("*.peers.test", 1, 0), ("127.0.0.9", 0, 1), ("127.0.0.1", 0, 0)]
        {
            let made = rcgen::generate_simple_self_signed([host.to_owned()]).unwrap();
            std::fs::write(&path, made.cert.pem()).unwrap();
            let arguments = [
                "--name=a".to_owned(),
                format!("--peer-cert-file={}", path.display()),
            ];
            let Ok(Request::Start(flags)) = read(&arguments, &[]) else {
                panic!("{arguments:?}")
            };
            let mut found = Findings::default();
            found.add_sources(&flags, &members);
            let counts = (found.obstacles.len(), found.warnings.len());
            assert_eq!(counts, (obstacles, warnings), "{host}: {found:?}");
        }
    }
}
