//! A shop with axum: accounts, prices, orders, and jobs that ship them.

use std::time::Duration;

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use concord_kv::mirror::Status;
use concord_kv::table::{Migrated, Row};
use concord_kv::{Concord, Error, ErrorKind, Mirror, Queue, Schedule, Table};
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;
#[cfg(unix)]
use tokio::signal::unix::{SignalKind, signal};

#[derive(Debug, Serialize, Deserialize)]
struct Account {
    balance: u64,
    /// The first version of the shop called this field `mail`.
    #[serde(alias = "mail")]
    email: String,
}

#[derive(Debug, Serialize, Deserialize)]
struct Order {
    account: String,
    item: String,
    paid: u64,
    shipped_by: Option<String>,
    /// The first version of the shop did not have this field.
    #[serde(default)]
    archived: bool,
}

#[derive(Clone)]
struct Shop {
    db: Concord,
    accounts: Table<Account>,
    orders: Table<Order>,
    prices: Mirror<u64>,
    /// The ids of the orders to ship.
    shipments: Queue<String>,
    /// The names of the accounts to remind.
    reminders: Queue<String>,
}

const ADDRESS: &str = "lower(has(value.email) ? value.email : value.mail)";

impl Shop {
    async fn open(db: &Concord) -> Result<Self, Error> {
        let (accounts, orders) = (db.table("account:"), db.table("order:"));
        accounts
            .ensure_typed_index("account-by-address", ADDRESS)
            .unique()
            .await?;
        let index = orders.ensure_typed_index("order-by-account", "($.account, $.archived)");
        index.await?;
        Ok(Self {
            db: db.clone(),
            accounts,
            orders,
            prices: db.mirror("price:").await?,
            shipments: db.queue("shipments"),
            reminders: db.queue("reminders"),
        })
    }

    /// Returns up to 100 orders that an account has not archived.
    async fn orders_of(&self, name: &str) -> Result<Vec<Row<Order>>, Error> {
        let lookup = self.orders.lookup("order-by-account");
        lookup.equal((name, false)).limit(100).await
    }
}

#[derive(Debug)]
enum ShopError {
    NotFound(&'static str),
    BalanceTooLow,
    Store(Error),
}

impl From<Error> for ShopError {
    fn from(error: Error) -> Self {
        Self::Store(error)
    }
}

/// Charges an account once for each `id`.
async fn buy(shop: &Shop, id: &str, name: &str, item: &str) -> Result<Order, ShopError> {
    let price = shop.prices.get(item)?;
    let bought = shop.db.transaction(async |tx| {
        if let Some(earlier) = tx.get(&shop.orders, id).await? {
            return Ok(earlier);
        }
        let paid = price.ok_or(ShopError::NotFound("item"))?;
        let account = tx.get(&shop.accounts, name).await?;
        let mut account = account.ok_or(ShopError::NotFound("account"))?;
        let left = account.balance.checked_sub(paid);
        account.balance = left.ok_or(ShopError::BalanceTooLow)?;
        let order = Order {
            account: name.to_owned(),
            item: item.to_owned(),
            paid,
            shipped_by: None,
            archived: false,
        };
        tx.put(&shop.accounts, name, &account)?;
        tx.put(&shop.orders, id, &order)?;
        tx.enqueue(&shop.shipments, &id.to_owned()).await?;
        tx.enqueue(&shop.reminders, &order.account).after(WEEK).await?;
        Ok(order)
    });
    bought.await
}

#[cfg(test)]
fn ada() -> Account {
    let email = "ada@example.org".to_owned();
    Account { balance: 100, email }
}

#[tokio::test]
async fn an_order_is_charged_once() -> Result<(), ShopError> {
    let db = Concord::open(concord_kv::Config::temporary()).await.unwrap();
    db.put("price:tea", 60).await?;
    let shop = Shop::open(&db).await?;
    shop.accounts.insert("ada", &ada()).await?;

    tokio::try_join!(buy(&shop, "1", "ada", "tea"), buy(&shop, "1", "ada", "tea"))?;
    let refused = buy(&shop, "2", "ada", "tea").await;

    assert!(matches!(refused, Err(ShopError::BalanceTooLow)));
    assert_eq!(shop.accounts.get("ada").await?.unwrap().balance, 40);
    Ok(db.shutdown().await?)
}

fn routes(shop: Shop) -> Router {
    Router::new()
        .route("/accounts/{name}", get(account).put(open_account))
        .route("/accounts/{name}/orders", get(orders))
        .route("/prices/{item}", get(price).put(set_price))
        .route("/orders/{id}", get(order).put(place_order).delete(archive))
        .route("/migrate", post(migrate))
        .route("/ready", get(ready))
        .with_state(shop)
}

type Reply<T> = Result<Json<T>, ShopError>;

async fn account(shop: State<Shop>, Path(name): Path<String>) -> Reply<Account> {
    let row = shop.accounts.get(&name).await?;
    Ok(Json(row.ok_or(ShopError::NotFound("account"))?.value))
}

async fn open_account(shop: State<Shop>, Path(name): Path<String>, new: Json<Account>) -> Reply<Account> {
    shop.accounts.insert(&name, &new.0).await?;
    Ok(new)
}

async fn price(shop: State<Shop>, Path(item): Path<String>) -> Reply<u64> {
    Ok(Json(shop.prices.get(item)?.ok_or(ShopError::NotFound("item"))?))
}

async fn set_price(shop: State<Shop>, Path(item): Path<String>, price: Json<u64>) -> Reply<u64> {
    let written = shop.db.put(format!("price:{item}"), price.0).await?;
    shop.prices.reached(written.revision).await?;
    Ok(price)
}

async fn order(shop: State<Shop>, Path(id): Path<String>) -> Reply<Order> {
    let row = shop.orders.get(&id).await?;
    Ok(Json(row.ok_or(ShopError::NotFound("order"))?.value))
}

#[derive(Deserialize)]
struct NewOrder {
    account: String,
    item: String,
}

async fn place_order(shop: State<Shop>, Path(id): Path<String>, new: Json<NewOrder>) -> Reply<Order> {
    buy(&shop, &id, &new.account, &new.item).await.map(Json)
}

async fn orders(shop: State<Shop>, Path(name): Path<String>) -> Reply<Vec<Row<Order>>> {
    Ok(Json(shop.orders_of(&name).await?))
}

async fn archive(shop: State<Shop>, Path(id): Path<String>) -> Reply<Order> {
    let row = shop.orders.update(&id, |order| order.archived = true).await?;
    Ok(Json(row.ok_or(ShopError::NotFound("order"))?.value))
}

async fn ready(shop: State<Shop>) -> StatusCode {
    if matches!(shop.prices.status(), Status::Current) {
        StatusCode::OK
    } else {
        StatusCode::SERVICE_UNAVAILABLE
    }
}

impl IntoResponse for ShopError {
    fn into_response(self) -> Response {
        let (status, text) = match self {
            Self::NotFound(what) => (StatusCode::NOT_FOUND, format!("no such {what}")),
            Self::BalanceTooLow => (StatusCode::PAYMENT_REQUIRED, "balance too low".to_owned()),
            Self::Store(error) => {
                tracing::warn!(%error, "a request has failed");
                (status_of(error.kind()), error.code().to_owned())
            }
        };
        (status, text).into_response()
    }
}

fn status_of(kind: ErrorKind) -> StatusCode {
    if kind.may_have_written() {
        StatusCode::GATEWAY_TIMEOUT
    } else if kind.is_retryable() {
        StatusCode::SERVICE_UNAVAILABLE
    } else if kind == ErrorKind::ConditionFailed || kind == ErrorKind::UniqueViolation {
        StatusCode::CONFLICT
    } else if kind == ErrorKind::InvalidKey {
        StatusCode::BAD_REQUEST
    } else {
        StatusCode::INTERNAL_SERVER_ERROR
    }
}

/// Ships orders. Returns only with an error.
async fn ship(shop: Shop, instance: String) -> Result<(), Error> {
    let shipping = shop.shipments.worker().run(async move |job| {
        let shipped = job.complete(async |tx| {
            let mut order = tx.get(&shop.orders, &job.value).await?.ok_or("no such order")?;
            order.shipped_by = Some(instance.clone());
            Ok(tx.put(&shop.orders, &job.value, &order)?)
        });
        shipped.await
    });
    shipping.await
}

#[tokio::test]
async fn an_order_is_shipped_after_its_node_has_crashed() -> Result<(), ShopError> {
    let mut cluster = concord_kv::testing::Cluster::start(3).await.unwrap();
    cluster.node(0).put("price:tea", 60).await?;
    let first = Shop::open(cluster.node(0)).await?;
    first.accounts.insert("ada", &ada()).await?;
    buy(&first, "1", "ada", "tea").await?;

    cluster.kill(0).await?;
    let second = Shop::open(cluster.node(cluster.leader().await?)).await?;
    let mut orders = second.db.mirror::<Order>("order:").await?;
    tokio::spawn(ship(second, "second".to_owned()));

    let orders = orders.changed().await?;
    assert_eq!(orders.get("1")?.unwrap().shipped_by.as_deref(), Some("second"));
    Ok(cluster.stop().await?)
}

const WEEK: Duration = Duration::from_secs(7 * 24 * 3_600);

async fn remind(shop: Shop) -> Result<(), Error> {
    let reminding = shop.reminders.worker().run(async move |job| {
        let account = shop.accounts.get(&job.value).await?.ok_or("no such account")?;
        tracing::info!(to = account.email, "How do you like your order?");
        Ok(())
    });
    reminding.await
}

async fn report(shop: Shop) -> Result<(), Error> {
    let (nights, reports) = (shop.db.queue("report"), shop.db.table("report:"));
    let nightly = Schedule::cron("0 3 * * *", "Europe/Berlin")?;
    nights.ensure_schedule("nightly", nightly, &()).await?;
    let reporting = nights.worker().run(async move |job| {
        let count = shop.orders.count().await?;
        job.complete(async |tx| Ok(tx.put(&reports, &job.id, &count)?))
            .await
    });
    reporting.await
}

#[tokio::test]
async fn a_week_brings_a_reminder_and_a_report() -> Result<(), ShopError> {
    let cluster = concord_kv::testing::Cluster::start(1).await.unwrap();
    cluster.node(0).put("price:tea", 60).await?;
    let shop = Shop::open(cluster.node(0)).await?;
    shop.accounts.insert("ada", &ada()).await?;
    let mut changes = shop.db.watch().prefix("@queue:report#schedule#").await?;
    tokio::spawn(remind(shop.clone()));
    tokio::spawn(report(shop.clone()));
    changes.next().await.unwrap()?;
    buy(&shop, "1", "ada", "tea").await?;
    assert_eq!(shop.reminders.status().await?.waiting, 1);

    let mut reports = shop.db.mirror::<u64>("report:").await?;
    let mut reminders = shop.db.mirror::<String>("@queue:reminders#job#").await?;
    cluster.advance(WEEK).await?;
    assert_eq!(reminders.changed().await?.iter().count(), 0);
    while !reports.snapshot().iter().any(|report| report.value == 1) {
        reports.changed().await?;
    }
    Ok(cluster.stop().await?)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    tracing_subscriber::fmt().init();
    let address = std::env::var("SHOP_LISTEN").map_err(|_| "set SHOP_LISTEN to HOST:PORT")?;
    // Before the node starts, so that an early SIGTERM does not kill it.
    #[cfg(unix)]
    let mut terminate = signal(SignalKind::terminate())?;
    #[cfg(windows)]
    let mut terminate = tokio::signal::windows::ctrl_close()?;
    let stop = async move {
        tokio::select! {
            biased;
            _ = terminate.recv() => {}
            _ = tokio::signal::ctrl_c() => {}
        }
    };
    let db = Concord::from_env().await?;
    let served = serve(&db, address, stop).await;
    db.shutdown().await?;
    served
}

async fn serve(
    db: &Concord,
    address: String,
    stop: impl Future<Output = ()> + Send + 'static,
) -> Result<(), Box<dyn std::error::Error>> {
    let (shop, listener) = (Shop::open(db).await?, TcpListener::bind(&address).await?);
    let mut workers = tokio::task::JoinSet::new();
    workers.spawn(ship(shop.clone(), address));
    workers.spawn(remind(shop.clone()));
    workers.spawn(report(shop.clone()));
    tokio::select! {
        biased;
        served = axum::serve(listener, routes(shop)).with_graceful_shutdown(stop) => Ok(served?),
        Some(failed) = workers.join_next() => Ok(failed??),
    }
}

/// Stores each row as this version writes it. It is safe to repeat, and to run while customers order.
async fn migrate(shop: State<Shop>) -> Reply<Migrated> {
    shop.accounts.migrate(|_, _| {}).await?;
    Ok(Json(shop.orders.migrate(|_, _| {}).await?))
}

#[tokio::test]
async fn two_versions_share_the_orders() -> Result<(), ShopError> {
    #[derive(Serialize, Deserialize)]
    struct OldOrder {
        account: String,
        item: String,
        paid: u64,
        shipped_by: Option<String>,
    }
    let cluster = concord_kv::testing::Cluster::start(2).await.unwrap();
    let old = cluster.node(0).table::<OldOrder>("order:");
    cluster.node(0).put("price:tea", 60).await?;
    let new = State(Shop::open(cluster.node(1)).await?);
    new.accounts.insert("ada", &ada()).await?;

    // Each version takes an order. The old one ships an order while the new one archives it.
    let order = OldOrder {
        account: "ada".to_owned(),
        item: "tea".to_owned(),
        paid: 60,
        shipped_by: None,
    };
    old.insert("1", &order).await?;
    buy(&new, "2", "ada", "tea").await?;
    let ship = |order: &mut OldOrder| order.shipped_by = Some("old".to_owned());
    let archiving = archive(new.clone(), Path("2".to_owned()));
    let (archived, shipped) = tokio::join!(archiving, old.update("2", ship));
    assert!(archived?.archived && shipped?.is_some());
    let both = new.orders.get("2").await?.unwrap();
    assert!(both.archived && both.shipped_by.is_some());

    // The migration adds the old order to the list, although the old version ships it meanwhile.
    assert!(new.orders_of("ada").await?.is_empty());
    let (migrated, shipped) = tokio::join!(migrate(new.clone()), old.update("1", ship));
    assert!(migrated?.changed == 1 && shipped?.is_some());
    let listed = new.orders_of("ada").await?;
    assert!(listed.len() == 1 && listed[0].id == "1" && listed[0].shipped_by.is_some());
    Ok(cluster.stop().await?)
}

#[tokio::test]
async fn an_address_stays_unique_through_its_rename() -> Result<(), ShopError> {
    #[derive(Serialize, Deserialize)]
    struct OldAccount {
        balance: u64,
        #[serde(alias = "email")]
        mail: String,
    }
    let cluster = concord_kv::testing::Cluster::start(2).await.unwrap();
    let old = cluster.node(0).table::<OldAccount>("account:");
    old.ensure_typed_index("account-by-address", ADDRESS)
        .unique()
        .await?;
    cluster.node(0).put("price:tea", 1).await?;
    let new = State(Shop::open(cluster.node(1)).await?);

    let mut customers = tokio::task::JoinSet::new();
    for n in 0..40 {
        let (old, new) = (old.clone(), new.clone());
        customers.spawn(async move {
            let (mail, email) = (format!("{n}@example.org"), format!("{n}@EXAMPLE.org"));
            let (first, second) = (format!("old-{n}"), format!("new-{n}"));
            let by_old = old.insert(&first, &OldAccount { balance: 9, mail });
            let by_new = new.accounts.insert(&second, &Account { balance: 9, email });
            let (name, refused) = match tokio::join!(by_old, by_new) {
                (Ok(_), Err(refused)) => (first, refused),
                (Err(refused), Ok(_)) => (second, refused),
                both => panic!("exactly one account must be opened: {both:?}"),
            };
            assert_eq!(refused.kind(), ErrorKind::UniqueViolation);
            // Each write stores the field under the name that its version has.
            let crediting = old.update(&name, |account| account.balance += 2);
            let (credited, bought) = tokio::join!(crediting, buy(&new, &name, &name, "tea"));
            assert!(credited.is_ok() && bought.is_ok());
        });
    }
    customers.join_all().await;

    assert_eq!(migrate(new.clone()).await?.read, 40);
    let renamed = new
        .accounts
        .query()
        .filter("has(value.email) && value.balance == 10");
    assert_eq!(renamed.count().await?, 40);
    assert_eq!(new.accounts.lookup("account-by-address").count().await?, 40);
    Ok(cluster.stop().await?)
}
