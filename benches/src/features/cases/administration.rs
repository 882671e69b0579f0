//! The cases of administration. They use the root token in both stores.

use concord_handle::audit::AuditQuery;

use super::{Items, Store, check};

impl Store {
    pub(super) async fn status(&self) -> Items {
        check(self.root.cluster_status().await?.role == "leader", 1)
    }

    pub(super) async fn health(&self) -> Items {
        check(self.root.health().await?.members.len() == 1, self.ids.len())
    }

    pub(super) async fn tenants(&self) -> Items {
        let all = self.root.tenants().list().await?;
        let ids = all
            .iter()
            .filter_map(|tenant| tenant.id.namespace().strip_prefix(b"app-"));
        check(ids.eq(self.ids.iter().map(String::as_bytes)), all.len())
    }

    pub(super) async fn audit_search(&self) -> Items {
        check_audited(&self.audit_query().await?.lines)
    }

    pub(super) async fn audit_search_of_all_nodes(&self) -> Items {
        check_audited(&self.audit_query().of_all_nodes(None).await?.lines)
    }

    pub(super) async fn newest_audit_lines(&self) -> Items {
        check(self.root.audit().query().limit(3).await?.lines.len() == 3, 3)
    }

    pub(super) async fn list_backups(&self) -> Items {
        let found = self.root.backups().list().await?;
        let intact = found.iter().filter(|file| file.backup.is_ok());
        check(intact.map(|file| &file.name).eq([&self.filled.backup]), 1)
    }

    pub(super) async fn verify_backup(&self) -> Items {
        let verified = self.root.backups().verify(&self.filled.backup).await?;
        check(verified.backup.name == self.filled.backup, self.ids.len())
    }

    pub(super) async fn download_backup(&self) -> Items {
        let mut stream = self.root.backups().stream().await?;
        let mut bytes = 0;
        while let Some(piece) = stream.next().await {
            bytes += piece?.len();
        }
        check(bytes > 0, self.ids.len())
    }

    pub(super) async fn create_backup(&self) -> Items {
        let backups = self.root.backups();
        let made = backups.create().await?;
        backups.remove(&made.name).await?;
        check(made.file_bytes > 0, self.ids.len())
    }

    fn audit_query(&self) -> AuditQuery<'_> {
        let query = self.root.audit().query().key("app/audited");
        query
            .from(self.filled.audited_from)
            .upto(self.filled.audited_upto)
    }
}

fn check_audited(lines: &[String]) -> Items {
    check(matches!(lines, [line] if line.contains("app/audited")), 1)
}
