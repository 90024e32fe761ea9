//! Pending work of every kind, which an earlier release leaves for this one to finish.
//!
//! While the variable `IS_HELD` is set, none of the work can finish. Each attempt of a task or a
//! step appends its idempotency key to the file `keys`.
//!
//! | Request | Response |
//! | --- | --- |
//! | `POST /work` | Empty, after starting the work |
//! | `GET /work` | The parts that have finished, one per line |
//! | `POST /transaction` | The number of commits so far. If held, `prepared` once it is in doubt. |
//!
//! `.ci/old_nodes` also compiles this file with the earlier releases, and the archives of the
//! formats were written with it. So its stored names and types must stay as they are.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::fs::File;
use std::io::Write;
use std::sync::Arc;
use std::time::Duration;
use std::{env, thread};

use axum::Router;
use axum::http::StatusCode;
use axum::routing::post;
use greenroom::cluster::{Cluster, ClusterError};
use greenroom::durable::{DurableEntities, EntityContext, SagaName, Schedule, entity};
use greenroom::durable::{StepError, Task, TaskOutcome};
use greenroom::saga::{SagaDefinition, StepContext};
use greenroom::two_phase::{
    Coordinator, Participant, ParticipantKey, TableOperation, TableTransaction, TransactionalTable,
};
use greenroom::{ActorResult, Failure};
use serde::{Deserialize, Serialize};
use tokio::task::block_in_place;
use tokio::time::sleep;

const SHIPMENTS: SagaName<u64, u64> = SagaName::new("shipments");
const FIRST: ParticipantKey<Operation> = ParticipantKey::from_static("first");
const SECOND: ParticipantKey<Operation> = ParticipantKey::from_static("second");

/// The tests start the next release with a clock that is an hour ahead.
const TIMER_DELAY: Duration = Duration::from_secs(30 * 60);

fn is_held() -> bool {
    env::var_os("IS_HELD").is_some()
}

/// Stands for a request to another service.
fn call_provider(purpose: &str, key: &str) -> Result<(), StepError> {
    let file = File::options().create(true).append(true).open("keys");
    let line = format!("{purpose} {key}\n");
    let written = file.and_then(|mut file| file.write_all(line.as_bytes()));
    written.map_err(|error| StepError::Unknown(error.to_string()))?;

    if is_held() {
        return Err(StepError::Unknown("the provider is down".to_owned()));
    }
    Ok(())
}

struct Order;

#[entity(name = "orders", state = BTreeSet<String>)]
impl Order {
    #[message]
    fn place(&self, ctx: &mut EntityContext<Self>) {
        ctx.state_mut().insert("placed".to_owned());

        ctx.run_named("charge").charge(1).then().charged();
        ctx.run_named("quote").quote(2).then().quoted();
        ctx.start_saga(SHIPMENTS, "awaited", &3).then().shipped();
        ctx.start_saga(SHIPMENTS, "unawaited", &4);
        ctx.send::<Stock>("apples").add(2);
        ctx.ask::<Stock>("apples").add(3).then().counted();
        ctx.set_timer("reminder", Schedule::after(TIMER_DELAY))
            .remind();
    }

    #[message]
    fn cancel(&self, ctx: &mut EntityContext<Self>) {
        ctx.delete();
    }

    #[message]
    fn finished(&self, ctx: &mut EntityContext<Self>) -> BTreeSet<String> {
        ctx.state().clone()
    }

    #[task]
    async fn charge(&self, cents: u64, task: Task) -> Result<u64, StepError> {
        call_provider("charge", &task.idempotency_key).map(|()| cents)
    }

    #[task]
    async fn quote(&self, cents: u64, _task: Task) -> Result<u64, StepError> {
        Ok(cents)
    }

    #[message]
    fn charged(&self, outcome: TaskOutcome<u64>, ctx: &mut EntityContext<Self>) {
        ctx.state_mut().insert(format!("task: {outcome:?}"));
    }

    /// While this fails, the outcome stays in the queue.
    #[message]
    fn quoted(
        &self,
        outcome: TaskOutcome<u64>,
        ctx: &mut EntityContext<Self>,
    ) -> Result<(), String> {
        if is_held() {
            return Err("not yet".to_owned());
        }

        ctx.state_mut().insert(format!("outcome: {outcome:?}"));
        Ok(())
    }

    #[message]
    fn shipped(&self, outcome: TaskOutcome<u64>, ctx: &mut EntityContext<Self>) {
        ctx.state_mut().insert(format!("saga: {outcome:?}"));
    }

    #[message]
    fn counted(&self, outcome: TaskOutcome<u64>, ctx: &mut EntityContext<Self>) {
        ctx.state_mut().insert(format!("messages: {outcome:?}"));
    }

    #[message]
    fn remind(&self, ctx: &mut EntityContext<Self>) {
        ctx.state_mut().insert("timer".to_owned());
    }

    #[message]
    fn draft(&self, ctx: &mut EntityContext<Self>) {
        ctx.state_mut().insert("drafted".to_owned());
    }
}

struct Stock;

#[entity(name = "stock", state = u64)]
impl Stock {
    #[message]
    fn add(&self, amount: u64, ctx: &mut EntityContext<Self>) -> u64 {
        assert!(!is_held(), "the message must stay with its sender");
        *ctx.state_mut() += amount;
        *ctx.state()
    }
}

#[derive(Serialize, Deserialize)]
enum Operation {
    Increment,
    /// Keeps its participant from voting, and so the other one in doubt.
    Hang,
}

impl TableOperation for Operation {
    type Row = u64;

    fn execute(&self, table: &mut TableTransaction<'_, u64>) -> ActorResult {
        if matches!(self, Self::Hang) {
            block_in_place(|| {
                loop {
                    thread::park();
                }
            });
        }

        let count = table.get("count")?.unwrap_or_default() + 1;
        Ok(table.put("count", count)?)
    }
}

fn unavailable(error: impl Display) -> (StatusCode, String) {
    (StatusCode::SERVICE_UNAVAILABLE, error.to_string())
}

pub async fn start(cluster: Cluster) -> Result<Router, ClusterError> {
    let ship = |step: StepContext<u64>| async move {
        let key = step.idempotency_key().to_string();
        call_provider(step.id(), &key).map(|()| *step.input())
    };
    let shipment = SagaDefinition::builder("shipment").retriable("ship", [], ship);
    let shipment = shipment.build().expect("the saga is valid");

    cluster.sagas(SHIPMENTS, shipment).await?;
    cluster.durable(|_| Stock).await?;
    let orders = cluster.durable(|_| Order).await?;

    let reader = orders.clone();
    let finished = move || async move { list_finished(&reader).await.map_err(unavailable) };
    let place = move || async move { place_order(&orders).await.map_err(unavailable) };
    let routes = Router::new().route("/work", post(place).get(finished));

    // The tables are in the journals of one node.
    if cluster.node().name() != "n1" {
        return Ok(routes);
    }

    let tables = Arc::new(Tables::start(&cluster).await?);
    let transact = move || async move { tables.transact().await.map_err(unavailable) };
    Ok(routes.route("/transaction", post(transact)))
}

async fn place_order(orders: &DurableEntities<Order>) -> Result<(), Failure> {
    // A deletion leaves a record of its own.
    orders.get("cancelled").draft().await?;
    orders.get("cancelled").cancel().await?;

    Ok(orders.get("open").place().request_id("first").await?)
}

async fn list_finished(orders: &DurableEntities<Order>) -> Result<String, Failure> {
    let mut finished = orders.get("open").finished().await?;
    finished.extend(orders.get("cancelled").finished().await?);
    Ok(Vec::from_iter(finished).join("\n"))
}

struct Tables {
    coordinator: Coordinator,
    first: Arc<TransactionalTable<Operation>>,
    participant: Participant<TransactionalTable<Operation>>,
}

impl Tables {
    async fn start(cluster: &Cluster) -> Result<Self, ClusterError> {
        let first = Arc::new(TransactionalTable::new(cluster.journal("first")?));
        let second = Arc::new(TransactionalTable::new(cluster.journal("second")?));
        cluster.participant(&SECOND, second).await?;

        Ok(Self {
            participant: cluster.participant(&FIRST, Arc::clone(&first)).await?,
            coordinator: cluster.coordinator().await?,
            first,
        })
    }

    async fn transact(self: Arc<Self>) -> Result<String, Failure> {
        Arc::clone(&self).commit(Operation::Increment).await?;
        self.wait_until_in_doubt(0).await?;
        if !is_held() {
            return Ok(self.first.rows().await["count"].to_string());
        }

        tokio::spawn(Arc::clone(&self).commit(Operation::Hang));
        self.wait_until_in_doubt(1).await?;
        Ok("prepared".to_owned())
    }

    async fn commit(self: Arc<Self>, second: Operation) -> Result<(), Failure> {
        let transaction = self.coordinator.begin();
        let transaction = transaction.enlist(&FIRST, &Operation::Increment);
        Ok(transaction.enlist(&SECOND, &second).commit().await?)
    }

    async fn wait_until_in_doubt(&self, count: usize) -> Result<(), Failure> {
        while self.participant.in_doubt().await?.len() != count {
            sleep(Duration::from_millis(10)).await;
        }
        Ok(())
    }
}
