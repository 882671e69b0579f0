//! A shop with axum: accounts, prices, orders, and one instance that ships them.

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use concord_kv::mirror::Status;
use concord_kv::table::{Migrated, Row};
use concord_kv::{Concord, Error, ErrorKind, Mirror, Table};
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;
#[cfg(unix)]
use tokio::signal::unix::{SignalKind, signal};

#[derive(Debug, Serialize, Deserialize)]
struct Account {
    balance: u64,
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
}

impl Shop {
    async fn open(db: &Concord) -> Result<Self, Error> {
        let orders = db.table("order:");
        let index = orders.ensure_index("order-by-account", "($.account, $.archived)");
        index.await?;
        Ok(Self {
            db: db.clone(),
            accounts: db.table("account:"),
            orders,
            prices: db.mirror("price:").await?,
        })
    }

    /// The item of each order that has not been shipped, by the id of the order.
    fn unshipped(&self) -> Table<String> {
        self.db.table("unshipped:")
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
        tx.put(&shop.unshipped(), id, &order.item)?;
        Ok(order)
    });
    bought.await
}

#[tokio::test]
async fn an_order_is_charged_once() -> Result<(), ShopError> {
    let db = Concord::open(concord_kv::Config::temporary()).await.unwrap();
    db.put("price:tea", 60).await?;
    let shop = Shop::open(&db).await?;
    shop.accounts.insert("ada", &Account { balance: 100 }).await?;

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
    } else if kind == ErrorKind::ConditionFailed {
        StatusCode::CONFLICT
    } else if kind == ErrorKind::InvalidKey {
        StatusCode::BAD_REQUEST
    } else {
        StatusCode::INTERNAL_SERVER_ERROR
    }
}

/// Ships orders whenever this instance leads. Returns only with an error.
async fn ship(shop: Shop, instance: String) -> Result<(), Error> {
    let election = shop.db.election("shipping");
    let shipping = election.run(instance.clone(), async |leader| {
        let mut waiting = shop.db.mirror::<String>("unshipped:").await?;
        loop {
            let ids: Vec<_> = waiting.snapshot().iter().map(|row| row.id.clone()).collect();
            for id in &ids {
                let shipped = leader.transaction(async |tx| {
                    if let Some(mut order) = tx.get(&shop.orders, id).await? {
                        order.shipped_by.get_or_insert(instance.clone());
                        tx.put(&shop.orders, id, &order)?;
                    }
                    tx.delete(&shop.unshipped(), id)
                });
                shipped.await?;
            }
            waiting.changed().await?;
        }
    });
    shipping.await
}

#[tokio::test]
async fn an_order_is_shipped_after_its_node_has_crashed() -> Result<(), ShopError> {
    let mut cluster = concord_kv::testing::Cluster::start(3).await.unwrap();
    cluster.node(0).put("price:tea", 60).await?;
    let first = Shop::open(cluster.node(0)).await?;
    first.accounts.insert("ada", &Account { balance: 100 }).await?;
    buy(&first, "1", "ada", "tea").await?;

    cluster.kill(0).await?;
    let second = Shop::open(cluster.node(cluster.leader().await?)).await?;
    let mut orders = second.db.mirror::<Order>("order:").await?;
    tokio::spawn(ship(second, "second".to_owned()));

    let orders = orders.changed().await?;
    assert_eq!(orders.get("1")?.unwrap().shipped_by.as_deref(), Some("second"));
    Ok(cluster.stop().await?)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    tracing_subscriber::fmt().init();
    let address = std::env::var("SHOP_LISTEN").map_err(|_| "set SHOP_LISTEN to HOST:PORT")?;
    let db = Concord::from_env().await?;
    let served = serve(&db, address).await;
    db.shutdown().await?;
    served
}

async fn serve(db: &Concord, address: String) -> Result<(), Box<dyn std::error::Error>> {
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
    let (shop, listener) = (Shop::open(db).await?, TcpListener::bind(&address).await?);
    let shipping = tokio::spawn(ship(shop.clone(), address));
    tokio::select! {
        biased;
        served = axum::serve(listener, routes(shop)).with_graceful_shutdown(stop) => Ok(served?),
        failed = shipping => Ok(failed??),
    }
}

/// Stores each order as this version writes it. It is safe to repeat, and to run while customers order.
async fn migrate(shop: State<Shop>) -> Reply<Migrated> {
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
    new.accounts.insert("ada", &Account { balance: 100 }).await?;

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
