//! Makes all paths of a configuration absolute, once. The application may change its working directory while a node runs.

use std::path::{Component, Path, PathBuf};

use concord_input::path::make_absolute;
use concord_net::tls::{TlsRules, TlsSettings};

use super::{Config, HttpConfig, RootToken};

impl Config {
    /// Resolves each relative path against the present working directory. Blocks.
    #[doc(hidden)]
    pub fn resolve_paths(&mut self) {
        if self.keeps_relative_paths {
            return;
        }
        make_absolute(&mut self.data_dir);
        if let Some(RootToken::File(path)) = &mut self.root_token {
            make_absolute(path);
        }
        if let Some(peers) = &mut self.peers {
            resolve_tls(peers.tls.as_mut(), &mut peers.tls_rules);
        }
        self.paths_of_groups().for_each(make_absolute);
        for interface in &mut self.interfaces {
            if let Some(resolved) = interface.with_resolved_paths() {
                *interface = resolved;
            }
        }
    }

    /// Makes these the settings of `concord.toml` in `directory`, which has no links in its path.
    #[doc(hidden)]
    pub fn resolve_paths_in(&mut self, directory: &Path) {
        directory.clone_into(&mut self.data_dir);
        for path in self.paths_of_groups() {
            let ups = path
                .components()
                .take_while(|part| *part == Component::ParentDir)
                .count();
            let base = directory.ancestors().take(ups + 1).last().unwrap_or(directory);
            let rest: PathBuf = path.components().skip(ups).collect();
            *path = base.join(rest).components().collect();
        }
    }

    /// Returns the paths in the settings of the backups and of the audit log.
    fn paths_of_groups(&mut self) -> impl Iterator<Item = &mut PathBuf> {
        let mut optional = vec![&mut self.backup.dir, &mut self.backup.encryption_key_file];
        if let Some(s3) = &mut self.backup.s3 {
            optional.extend([&mut s3.key_files.secret, &mut s3.key_files.token]);
        }
        if let Some(audit) = &mut self.audit {
            optional.extend([&mut audit.dir, &mut audit.secret_file]);
        }
        optional.into_iter().flatten()
    }
}

impl HttpConfig {
    /// Does the same for a listener.
    #[doc(hidden)]
    pub fn resolve_paths(&mut self) {
        resolve_tls(self.tls.as_mut(), &mut self.tls_rules);
    }
}

fn resolve_tls(settings: Option<&mut TlsSettings>, rules: &mut TlsRules) {
    if let Some(TlsSettings { certificate, key, ca }) = settings {
        [certificate, key].into_iter().chain(ca).for_each(make_absolute);
    }
    let of_rules = [
        &mut rules.revocations,
        &mut rules.outgoing_certificate,
        &mut rules.outgoing_key,
    ];
    of_rules.into_iter().flatten().for_each(make_absolute);
}
