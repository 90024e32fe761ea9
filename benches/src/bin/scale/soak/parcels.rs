//! A parcel service: any number of identical processes on one PostgreSQL server. It uses only the
//! stable API.
//!
//! Settings, besides Greenroom's own `GREENROOM__` variables:
//!
//! - `PARCELS_HTTP`: the address to serve.
//! - `PARCELS_CARRIER_URL`: the carrier's database, which stands in for another company's API.
//! - `PARCELS_RETENTION_SECONDS`: how long request IDs, ended tasks and refunds are remembered.

use std::collections::BTreeMap;
use std::env;
use std::fmt::Display;
use std::time::Duration;

use axum::extract::{Path, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{ErrorResponse, Result as HttpResult};
use axum::routing::{get, post, put};
use axum::{Json, Router};
use deadpool_postgres::tokio_postgres::NoTls;
use deadpool_postgres::{Manager, Pool};
use greenroom::ShutdownPhase;
use greenroom::durable::{
    Change, DurableConfig, EntityRef, FeedItem, Projection, ProjectionTransaction, StepError, Task,
    TaskOutcome,
};
use greenroom::postgres::Postgres;
use greenroom::prelude::*;
use greenroom::saga::{SagaConfig, SagaDefinition, Sagas, StepContext};
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tokio::time::timeout;
use tracing_subscriber::filter::LevelFilter;

/// The lock is there because `IF NOT EXISTS` fails if two nodes start at the same moment.
const CREATE_LISTING: &str = "SELECT pg_advisory_xact_lock(1);
    CREATE TABLE IF NOT EXISTS parcels (id text PRIMARY KEY, status text NOT NULL)";

const CREATE_CARRIER: &str = "SELECT pg_advisory_xact_lock(1);
    CREATE TABLE IF NOT EXISTS bookings (
        key text PRIMARY KEY, tracking bigserial, parcel text NOT NULL, accepted bool NOT NULL
    )";

/// The update changes nothing, but makes a repeat return the first answer.
const BOOK: &str = "INSERT INTO bookings (key, parcel, accepted) VALUES ($1, $2, $3)
    ON CONFLICT (key) DO UPDATE SET key = excluded.key RETURNING tracking, accepted";

pub const CARRIER_MAX_GRAMS: u32 = 30_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Status {
    Booking,
    Booked,
    Rejected,
    NeedsReview,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Shipment {
    pub grams: u32,
    pub status: Status,
    tracking: Option<i64>,
}

struct Parcel {
    carrier: Pool,
}

// Every key has an entity, so `None` marks a parcel that nobody has created.
#[entity(name = "parcels", state = Option<Shipment>)]
impl Parcel {
    #[message]
    fn create(&self, grams: u32, ctx: &mut EntityContext<Self>) -> Result<(), String> {
        if ctx.state().is_some() {
            return Err("the parcel exists".into());
        }
        *ctx.state_mut() = Some(Shipment {
            grams,
            status: Status::Booking,
            tracking: None,
        });
        ctx.run().book(ctx.key().clone(), grams).then().booked();
        Ok(())
    }

    #[message]
    fn read(&self, ctx: &mut EntityContext<Self>) -> Option<Shipment> {
        ctx.state().clone()
    }

    #[message]
    fn remove(&self, ctx: &mut EntityContext<Self>) {
        ctx.delete();
    }

    #[task]
    async fn book(&self, parcel: String, grams: u32, task: Task) -> Result<i64, StepError> {
        let carrier = self.carrier.get().await.map_err(StepError::unknown)?;
        let fits = grams <= CARRIER_MAX_GRAMS;
        let booking = carrier
            .query_one(BOOK, &[&task.idempotency_key, &parcel, &fits])
            .await;
        let booking = booking.map_err(StepError::unknown)?;
        if !booking.get::<_, bool>("accepted") {
            // The carrier has stored this answer under the key, so no other attempt can differ.
            return Err(StepError::confirmed_refusal("too heavy"));
        }
        Ok(booking.get("tracking"))
    }

    #[message]
    fn booked(&self, outcome: TaskOutcome<i64>, ctx: &mut EntityContext<Self>) {
        let Some(shipment) = ctx.state_mut() else {
            return;
        };
        (shipment.status, shipment.tracking) = match outcome {
            TaskOutcome::Done(tracking) => (Status::Booked, Some(tracking)),
            TaskOutcome::Refused(_) => (Status::Rejected, None),
            // A new task would have a new key, and could book the parcel twice.
            TaskOutcome::Unknown(_) => (Status::NeedsReview, None),
        };
    }
}

/// Replaces the row instead of counting, because the same state can arrive twice.
async fn update_listing(transaction: ProjectionTransaction, item: FeedItem<Parcel>) -> ActorResult {
    if let Change::State(Some(shipment)) = item.change {
        let sql = "INSERT INTO parcels VALUES ($1, $2) ON CONFLICT (id) DO UPDATE SET status = $2";
        transaction
            .execute(sql, &[&item.key, &format!("{:?}", shipment.status)])
            .await?;
    } else {
        transaction
            .execute("DELETE FROM parcels WHERE id = $1", &[&item.key])
            .await?;
    }
    Ok(())
}

struct Account;

#[entity(name = "accounts", state = u64)]
impl Account {
    #[message]
    fn deposit(&self, cents: u64, ctx: &mut EntityContext<Self>) -> Result<(), String> {
        // Gives a load a way to have refunds refused after their debit.
        if ctx.key().starts_with("closed-") {
            return Err("the account is closed".into());
        }
        *ctx.state_mut() = ctx
            .state()
            .checked_add(cents)
            .ok_or("the balance is too high")?;
        Ok(())
    }

    #[message]
    fn withdraw(&self, cents: u64, ctx: &mut EntityContext<Self>) -> Result<(), String> {
        *ctx.state_mut() = ctx.state().checked_sub(cents).ok_or("insufficient funds")?;
        Ok(())
    }

    #[message]
    fn balance(&self, ctx: &mut EntityContext<Self>) -> u64 {
        *ctx.state()
    }
}

#[derive(Serialize, Deserialize)]
pub struct Refund {
    pub merchant: String,
    pub customer: String,
    pub cents: u64,
}

/// The result of a saga is the whole reply of its last step.
type Credited = Result<(), String>;

/// The debit comes first, because it is the step that can always be undone.
fn refund_steps(
    accounts: &DurableEntities<Account>,
    config: SagaConfig,
) -> Result<SagaDefinition<Refund, Credited>, Failure> {
    type Step = StepContext<Refund>;
    let merchant = |step: &Step| step.input().merchant.clone();
    let customer = |step: &Step| step.input().customer.clone();
    let withdraw = |account: &EntityRef<Account>, step: &Step| account.withdraw(step.input().cents);
    let deposit = |account: &EntityRef<Account>, step: &Step| account.deposit(step.input().cents);
    Ok(SagaDefinition::builder("refund")
        .config(config)
        .compensatable_on("debit", [], accounts, merchant, withdraw, deposit)
        .pivot_on("credit", ["debit"], accounts, customer, deposit)
        .build()?)
}

#[derive(Clone)]
struct App {
    parcels: DurableEntities<Parcel>,
    accounts: DurableEntities<Account>,
    refunds: Sagas<Refund, Credited>,
    listing: Pool,
}

/// Required, because a client that has seen no reply could not otherwise retry safely.
fn request_id(headers: &HeaderMap) -> Result<&str, (StatusCode, &'static str)> {
    let id = headers
        .get("idempotency-key")
        .and_then(|id| id.to_str().ok());
    id.ok_or((
        StatusCode::BAD_REQUEST,
        "the header idempotency-key is missing",
    ))
}

fn refused(reason: impl Display) -> ErrorResponse {
    (StatusCode::UNPROCESSABLE_ENTITY, reason.to_string()).into()
}

async fn create_parcel(
    State(app): State<App>,
    Path(id): Path<String>,
    headers: HeaderMap,
    Json(grams): Json<u32>,
) -> HttpResult<()> {
    app.parcels
        .get(&id)
        .create(grams)
        .request_id(request_id(&headers)?)
        .await?
        .map_err(refused)
}

async fn read_parcel(State(app): State<App>, Path(id): Path<String>) -> HttpResult<Json<Shipment>> {
    Ok(Json(
        app.parcels
            .get(&id)
            .read()
            .await?
            .ok_or(StatusCode::NOT_FOUND)?,
    ))
}

async fn delete_parcel(
    State(app): State<App>,
    Path(id): Path<String>,
    headers: HeaderMap,
) -> HttpResult<()> {
    Ok(app
        .parcels
        .get(&id)
        .remove()
        .request_id(request_id(&headers)?)
        .await?)
}

async fn count_parcels(State(app): State<App>) -> HttpResult<Json<BTreeMap<String, i64>>> {
    let sql = "SELECT status, count(*) FROM parcels GROUP BY status";
    let rows = async { Ok::<_, Failure>(app.listing.get().await?.query(sql, &[]).await?) };

    // These connections have no timeout of their own, and would hang in a partition.
    let Ok(Ok(rows)) = timeout(Duration::from_secs(5), rows).await else {
        return Err(StatusCode::SERVICE_UNAVAILABLE.into());
    };
    Ok(Json(
        rows.iter().map(|row| (row.get(0), row.get(1))).collect(),
    ))
}

async fn deposit(
    State(app): State<App>,
    Path(id): Path<String>,
    headers: HeaderMap,
    Json(cents): Json<u64>,
) -> HttpResult<()> {
    app.accounts
        .get(&id)
        .deposit(cents)
        .request_id(request_id(&headers)?)
        .await?
        .map_err(refused)
}

async fn balance(State(app): State<App>, Path(id): Path<String>) -> HttpResult<Json<u64>> {
    Ok(Json(app.accounts.get(&id).balance().await?))
}

/// The ID starts only one saga, so a retry gets the result of the first request.
async fn refund(
    State(app): State<App>,
    Path(id): Path<String>,
    Json(refund): Json<Refund>,
) -> HttpResult<()> {
    app.refunds
        .run(&id, refund)
        .await?
        .map(drop)
        .map_err(refused)
}

async fn open_pool(url: &str, create_tables: &str) -> Result<Pool, Failure> {
    let pool = Pool::builder(Manager::new(url.parse()?, NoTls))
        .max_size(4)
        .build()?;
    pool.get().await?.batch_execute(create_tables).await?;
    Ok(pool)
}

async fn start(cluster: &Cluster) -> Result<App, Failure> {
    let url = env::var("GREENROOM__POSTGRES__URL")?;
    let listing = open_pool(&url, CREATE_LISTING).await?;
    let carrier = open_pool(&env::var("PARCELS_CARRIER_URL")?, CREATE_CARRIER).await?;

    // It must exceed the time for which any client retries, or a retry takes effect again.
    let seconds = env::var("PARCELS_RETENTION_SECONDS").map_or(Ok(86_400), |text| text.parse())?;
    let retention = Duration::from_secs(seconds);
    let entities = DurableConfig::default()
        .request_retention(retention)
        .task_retention(retention);
    let sagas = SagaConfig::default()
        .retention(retention)
        .history_retention(retention);

    let new_parcel = move |_: &String| Parcel {
        carrier: carrier.clone(),
    };
    let parcels = cluster.durable_with(entities.clone(), new_parcel).await?;
    let accounts = cluster.durable_with(entities, |_| Account).await?;
    let refunds = cluster
        .sagas("refunds", refund_steps(&accounts, sagas)?)
        .await?;
    let projection = Projection::exactly_once("listing", &Postgres::new(&url)?, update_listing);
    cluster.project(projection).await?;
    Ok(App {
        parcels,
        accounts,
        refunds,
        listing,
    })
}

/// Runs one process of the service, until it gets SIGTERM.
#[tokio::main]
pub async fn serve() -> Result<(), Failure> {
    let logs = tracing_subscriber::fmt().with_max_level(LevelFilter::WARN);
    logs.with_writer(std::io::stderr).init();

    let system = System::new("parcels");
    let cluster = Cluster::builder()
        .env(env::vars_os())
        .start(&system)
        .await?;

    // The port opens only now, because readiness covers only the components that have started.
    let routes = Router::new()
        .route(
            "/parcels/{id}",
            put(create_parcel).get(read_parcel).delete(delete_parcel),
        )
        .route("/statuses", get(count_parcels))
        .route("/accounts/{id}", get(balance))
        .route("/accounts/{id}/deposits", post(deposit))
        .route("/refunds/{id}", put(refund))
        .with_state(start(&cluster).await?)
        .merge(cluster.health_routes());
    let listener = TcpListener::bind(env::var("PARCELS_HTTP")?).await?;

    // Requests in flight finish before the actors that answer them stop.
    let (close, closing) = oneshot::channel::<()>();
    let server = axum::serve(listener, routes).with_graceful_shutdown(async { _ = closing.await });
    let server = tokio::spawn(server.into_future());
    system.on_shutdown(
        ShutdownPhase::Drain,
        "http",
        Duration::from_secs(10),
        || async {
            drop(close);
            _ = server.await;
        },
    );
    Ok(system.shutdown_on_signal().await?)
}
