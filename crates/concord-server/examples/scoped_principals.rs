//! Handles with limited permissions: each part of a program gets a handle with the permissions of its token, which limits the
//! effect of a bug.
//! Run it: `cargo run --example scoped_principals`.

use concord_kv::access::{Permission, Permissions};
use concord_kv::{Concord, Config, Error, ErrorKind};

const READ: Permissions = Permissions::of(&[Permission::Read]);
const WORK: Permissions = Permissions::of(&[Permission::Read, Permission::Write]);

/// Stores an order. The function needs no token, because its handle already has limited permissions.
async fn take_order(db: &Concord, number: u32, item: &str) -> Result<(), Error> {
    db.put(format!("orders:{number}"), item).if_absent().await?;
    Ok(())
}

/// Counts the keys that the handle may read.
async fn report(db: &Concord) -> Result<u64, Error> {
    Ok(db.scan().count().await?.count)
}

/// Creates a role for the keys that match a pattern, and returns a handle with this role.
async fn limited(db: &Concord, role: &str, pattern: &str, may: Permissions) -> Result<Concord, Error> {
    db.create_role(role, may).await?;
    db.set_acl(role, pattern, may).await?;
    let token = db.create_token().name(role).role(role).await?;
    // A separate program would receive the secret instead of a handle.
    Ok(db.as_principal(token.secret.expose()))
}

#[expect(clippy::print_stdout, reason = "an example shows what it did")]
#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let directory = std::env::temp_dir().join(format!("concord-principals-{}", std::process::id()));
    // This handle has all permissions. Do not pass it to other parts of the program.
    let db = Concord::open(Config::at(&directory)).await?;
    db.put("payroll:ada", "4200").await?;

    let shop = limited(&db, "shop", "orders:*", WORK).await?;
    let auditor = limited(&db, "auditor", "*:ada", READ).await?;

    take_order(&shop, 1, "a lamp").await?;
    take_order(&shop, 2, "a book").await?;
    // The error does not reveal whether the key exists.
    for key in ["payroll:ada", "payroll:eve"] {
        let refused = shop.get(key).await.map(drop).map_err(|error| error.kind());
        assert_eq!(refused, Err(ErrorKind::Forbidden));
    }
    println!(
        "the shop sees {} keys, this program {}",
        report(&shop).await?,
        report(&db).await?
    );
    assert_eq!((report(&shop).await?, report(&auditor).await?), (2, 1));

    // Permissions can be checked and explained.
    assert!(!shop.can_i(Permission::Delete, "orders:1").await?);
    let why = db.explain_access("auditor", "orders:1").await?;
    println!(
        "auditor at orders:1: {:?}, because {:?}",
        why.permissions, why.because
    );

    // A revocation takes effect at once, also for existing handles.
    db.revoke_token("shop").await?;
    let refused = take_order(&shop, 3, "a pen").await.map_err(|error| error.kind());
    assert_eq!(refused, Err(ErrorKind::Unauthorized));
    println!("the shop has no access any more");

    db.shutdown().await?;
    std::fs::remove_dir_all(directory)?;
    Ok(())
}
