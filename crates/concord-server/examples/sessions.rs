//! Sessions of a web application: unused ones expire, a user can be signed out of all sessions at once,
//! and concurrent requests do not overwrite each other's changes.
//! Run it: `cargo run --example sessions`.

use std::time::Duration;

use concord_kv::txn::prefix;
use concord_kv::{Concord, Config, Error};
use serde::{Deserialize, Serialize};

const IDLE: Duration = Duration::from_secs(30 * 60);

#[derive(Debug, Serialize, Deserialize)]
struct Session {
    user: String,
    cart: Vec<String>,
}

fn key(user: &str, id: &str) -> String {
    format!("session:{user}:{id}")
}

async fn sign_in(db: &Concord, user: &str, id: &str) -> Result<(), Error> {
    let session = Session {
        user: user.to_owned(),
        cart: Vec::new(),
    };
    // Fails if the id already exists.
    db.put_doc(key(user, id), &session).ttl(IDLE).if_absent().await?;
    Ok(())
}

/// Changes a session, which keeps its deadline. Retries if another request has changed it meanwhile.
async fn add_to_cart(db: &Concord, user: &str, id: &str, item: &str) -> Result<bool, Error> {
    let sessions = db.table::<Session>("session:");
    let add = |session: &mut Session| session.cart.push(item.to_owned());
    Ok(sessions.update(format!("{user}:{id}"), add).await?.is_some())
}

#[expect(clippy::print_stdout, reason = "an example shows what it did")]
#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let directory = std::env::temp_dir().join(format!("concord-sessions-{}", std::process::id()));
    let db = Concord::open(Config::at(&directory)).await?;
    sign_in(&db, "ada", "phone").await?;
    sign_in(&db, "ada", "laptop").await?;
    assert!(sign_in(&db, "ada", "phone").await.is_err(), "the id is taken");

    // Two requests at once: both items are in the cart.
    let (book, pen) = tokio::join!(
        add_to_cart(&db, "ada", "phone", "book"),
        add_to_cart(&db, "ada", "phone", "pen"),
    );
    assert!(book? && pen?);
    let session: Option<Session> = db.get_doc(key("ada", "phone")).await?.into_inner();
    let cart = session.map(|session| session.cart).unwrap_or_default();
    println!("in the cart: {cart:?}");
    assert_eq!(cart.len(), 2);

    // A request of the user renews the TTL.
    db.touch(key("ada", "laptop"), IDLE).await?;
    println!(
        "idle for at most {:?}",
        db.ttl(key("ada", "laptop")).await?.into_inner()
    );

    // Deletes all sessions of the user in one revision.
    let done = db.txn().then(prefix("session:ada:").delete()).await?;
    println!("signed out everywhere at revision {}", done.revision);
    assert!(!add_to_cart(&db, "ada", "phone", "lamp").await?);

    db.shutdown().await?;
    std::fs::remove_dir_all(directory)?;
    Ok(())
}
