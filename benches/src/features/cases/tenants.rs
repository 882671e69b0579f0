//! The cases for a table of all tenants. Each tenant has one row, and all rows have the same indexed value.

use concord_handle::table::{Row, TenantRow};
use concord_handle::{Concord, Error, Table, TenantTable};

use super::{Fields, Items, Store, check};
use crate::writers::Failure;

const INDEX: &str = "route-scheme";

type Found = Vec<Result<TenantRow<Fields>, Error>>;

fn routes(db: &Concord) -> Result<TenantTable<Fields>, Error> {
    db.tenant_table("route:")
}

impl Store {
    /// The driver cannot do this, because HTTP creates no index of all tenants.
    pub(in crate::features) async fn create_tenant_index(&self) -> Result<(), Error> {
        let routes = routes(&self.root)?;
        routes.ensure_typed_index(INDEX, "$.scheme").unchecked().await?;
        Ok(())
    }

    pub(super) async fn list_routes(&self, limit: usize) -> Items {
        let found = routes(&self.db)?.list().limit(limit).await?;
        check_routes(found, self.ids.iter().take(limit))
    }

    pub(super) async fn look_up_routes(&self, limit: usize) -> Items {
        let found = routes(&self.db)?.lookup(INDEX).equal("http").limit(limit).await?;
        check_routes(found, self.ids.iter().take(limit))
    }

    pub(super) async fn list_routes_as_tenant(&self) -> Items {
        let found = routes(&self.tenant)?.list().await?;
        check_routes(found, self.ids.last().into_iter())
    }

    pub(super) async fn look_up_routes_as_tenant(&self) -> Items {
        let found = routes(&self.tenant)?.lookup(INDEX).equal("http").await?;
        check_routes(found, self.ids.last().into_iter())
    }

    pub(super) async fn look_up_own_value(&self) -> Items {
        let rows = self.own_routes()?.lookup(INDEX).equal("http").await?;
        self.check_own(&rows)
    }

    pub(super) async fn look_up_own_range(&self) -> Items {
        let rows = self.own_routes()?.lookup(INDEX).from("a").before("z").await?;
        self.check_own(&rows)
    }

    pub(super) async fn query_own_routes(&self) -> Items {
        let rows = self
            .own_routes()?
            .query()
            .filter("value.scheme == 'http'")
            .await?;
        self.check_own(&rows)
    }

    /// Returns the table of the last tenant, whose entries follow those of all others.
    fn own_routes(&self) -> Result<Table<Fields>, Failure> {
        let id = self.ids.last().ok_or("the size is 0")?;
        Ok(routes(&self.db)?.tenant(format!("app-{id}"))?)
    }

    fn check_own(&self, rows: &[Row<Fields>]) -> Items {
        check(
            rows.iter().map(|row| row.value.get("name")).eq([self.ids.last()]),
            1,
        )
    }
}

fn check_routes<'a>(found: Found, ids: impl Iterator<Item = &'a String>) -> Items {
    let rows = found.into_iter().collect::<Result<Vec<_>, _>>()?;
    let is_own = |row: &TenantRow<Fields>| {
        row.tenant.strip_prefix("app-") == row.value.get("name").map(String::as_str)
    };
    let names = rows.iter().filter_map(|row| row.value.get("name"));
    check(rows.iter().all(is_own) && names.eq(ids), rows.len())
}
