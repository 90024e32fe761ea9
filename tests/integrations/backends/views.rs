//! The views in which a DBA reads the entities and sagas.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use greenroom::codec;
use greenroom::durable::{DurableConfig, Schedule, Task, TaskOutcome};
use greenroom::prelude::*;
use greenroom::resilience::{Backoff, Jitter};
use greenroom::saga::{SagaDefinition, StepError};
use greenroom_support::postgres::Server;
use greenroom_support::wait::eventually;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tempfile::TempDir;
use tokio::sync::Notify;

use crate::shop::{start, start_in, stop};

const HOUR: Duration = Duration::from_secs(3_600);

struct Account;

#[entity(name = "accounts", state = u64, event = u64)]
impl Account {
    fn apply(balance: &mut u64, cents: &u64) {
        *balance += cents;
    }

    #[message]
    fn deposit(&self, cents: u64, ctx: &mut EntityContext<Self>) {
        ctx.persist(cents);
    }

    #[message]
    fn open(&self, ctx: &mut EntityContext<Self>) {
        ctx.set_timer("interest", Schedule::after(HOUR)).deposit(1);
        ctx.set_timer("audit", Schedule::after(Duration::ZERO))
            .refuse();
        ctx.send::<Self>("zoë\0").deposit(7);
        ctx.send::<Self>("bob").refuse();
    }

    #[message]
    fn refuse(&self) -> Result<(), String> {
        Err("closed".to_owned())
    }
}

fn hex(command: &(impl Serialize + DeserializeOwned)) -> String {
    let record = codec::encode(1, command).expect("it is serializable");
    record.iter().map(|byte| format!("{byte:02x}")).collect()
}

async fn open_account(cluster: &Cluster) -> ActorResult {
    let config = DurableConfig::default()
        .snapshot_interval(2)
        .max_attempts(1);
    let ann = cluster.durable_with(config, |_| Account).await?.get("ann");
    for cents in [5, 6] {
        ann.deposit(cents).request_id(cents.to_string()).await?;
    }

    ann.open().await?;
    Ok(())
}

/// Starts a saga for each state, with that state as its ID.
async fn start_sagas(cluster: &Cluster) -> ActorResult {
    let order = SagaDefinition::<u64>::builder("order").compensatable(
        "reserve",
        [],
        async |step| match *step.input() {
            0 => Ok(()),
            1 => Err(StepError::refused("sold out")),
            _ => pending().await,
        },
        async |_| Ok(()),
    );

    let orders = cluster.sagas("orders", order.build()?).await?;
    for (input, id) in (0..).zip(["completed", "aborted", "running"]) {
        orders.start(id, input).await?;
    }

    let trial = SagaDefinition::<u64>::builder("trial").sleep("end", [], HOUR);
    let trials = cluster.sagas("trials", trial.build()?).await?;
    trials.start("waiting", 3).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn views_show_events_timers_parked_messages_and_sagas_smoke() -> ActorResult {
    let server = Server::start().expect("PostgreSQL is installed");
    let dir = TempDir::new()?;
    let builder = Cluster::builder().data_dir(dir.path()).cluster_name("shop");
    let cluster = start(builder.postgres(server.connection_string())).await;
    open_account(&cluster).await?;
    start_sagas(&cluster).await?;

    let deposit = hex(&AccountCommand::Deposit { cents: 1 });
    let refuse = hex(&AccountCommand::Refuse {});
    let error = "the handler returned an error: closed";
    for (view, columns, time, rows) in [
        (
            "events",
            "entity_type, key, number",
            "time",
            &[
                "accounts|ann|1|0|836267310105",
                "accounts|ann|2|0|836267310106",
                r"accounts|zo\303\253\000|1|0|836267310107",
            ][..],
        ),
        (
            "timers",
            "key, name",
            "due",
            &[
                &format!("ann|audit|0|{refuse}"),
                &format!("ann|interest|1|{deposit}"),
            ],
        ),
        (
            "parked",
            "key, recipient, recipient_type, timer, attempts, error",
            "parked_at",
            &[
                &format!("ann|ann|accounts|audit|1|{error}|0|{refuse}"),
                &format!("ann|bob|accounts||1|{error}|0|{refuse}"),
            ],
        ),
        (
            "sagas",
            "name, id, state",
            "started_at",
            &[
                "orders|aborted|aborted|0|836267310101",
                "orders|completed|completed|0|836267310100",
                "orders|running|running|0|836267310102",
                "trials|waiting|waiting|0|836267310103",
            ],
        ),
    ] {
        let query = format!(
            "SELECT {columns}, round(extract(epoch FROM {time} - now()) / 3600)::int,
                encode(payload, 'hex') FROM greenroom_shop.greenroom_{view} ORDER BY {columns}"
        );
        let expected = format!("{view} has {rows:?}, and not {:?}", server.query(&query));
        eventually(&expected, async || server.query(&query) == rows.join("\n")).await;
    }

    Ok(())
}

#[derive(Clone)]
struct Invoice {
    is_restarted: bool,
    charge_hangs: Arc<Notify>,
}

#[entity(name = "invoices", state = Vec<u32>)]
impl Invoice {
    #[message]
    fn collect(&self, ctx: &mut EntityContext<Self>) {
        ctx.run_named("payment")
            .charge("acme".to_owned())
            .then()
            .charged();
        ctx.run_named("reminder").remind();
    }

    /// Fails once, and then hangs until the restart. Returns the number of its attempt.
    #[task(key = bank, max_per_key = 1)]
    async fn charge(&self, bank: String, task: Task) -> Result<u32, StepError> {
        match task.attempt {
            attempt if self.is_restarted => Ok(attempt),
            1 => Err(StepError::unknown(format!("{bank} is down"))),
            _ => {
                self.charge_hangs.notify_one();
                pending().await
            }
        }
    }

    #[task(backoff = Backoff::constant(HOUR).jitter(Jitter::None))]
    async fn remind(&self) -> Result<u32, StepError> {
        Err(StepError::unknown("busy"))
    }

    #[task]
    async fn wait(&self) -> Result<u32, StepError> {
        pending().await
    }

    #[message]
    fn hold(&self, ctx: &mut EntityContext<Self>) {
        ctx.replace_task("hold").wait().then().charged();
    }

    #[message]
    fn charged(&self, attempt: TaskOutcome<u32>, ctx: &mut EntityContext<Self>) -> ActorResult {
        match attempt {
            TaskOutcome::Done(attempt) => ctx.state_mut().push(attempt),
            TaskOutcome::Refused(error) | TaskOutcome::Unknown(error) => return Err(error.into()),
        }
        Ok(())
    }

    #[message]
    fn attempts(&self, ctx: &mut EntityContext<Self>) -> Vec<u32> {
        ctx.state().clone()
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn views_follow_a_task_that_is_retried_across_a_restart_smoke() -> ActorResult {
    let server = Server::start().expect("PostgreSQL is installed");
    let dir = TempDir::new()?;
    let charge_hangs = Arc::new(Notify::new());
    let start_node = async |is_restarted| {
        let builder = Cluster::builder().data_dir(dir.path()).cluster_name("shop");
        let builder = builder.postgres(server.connection_string());

        // The hanging attempts take half of that time.
        let system = System::builder("shop").shutdown_timeout(Duration::from_secs(10));
        let cluster = start_in(system.build(), builder).await;
        let config = DurableConfig::default().max_attempts(1);
        let invoice = Invoice {
            is_restarted,
            charge_hangs: Arc::clone(&charge_hangs),
        };
        let invoices = cluster.durable_with(config, move |_| invoice.clone()).await;
        invoices.map(|invoice| (cluster, invoice.get("ann")))
    };

    let expect = async |columns: &str, view: &str, rows: &[&str]| {
        let query = format!("SELECT {columns} FROM greenroom_shop.greenroom_{view} ORDER BY 1");
        let expected = format!("{view} has {rows:?}, and not {:?}", server.query(&query));
        eventually(&expected, async || server.query(&query) == rows.join("\n")).await;
    };
    let columns = "name, entity_type, key, kind, task_key, attempts, error,
        round(extract(epoch FROM started_at - now()) / 3600)::int,
        round(extract(epoch FROM due - now()) / 3600)::int, encode(payload, 'hex')";

    let bank = "acme".to_owned();
    let interrupted = "wait||1|the node has interrupted the attempt|0|0";
    let [hold, later_hold, payment, reminder] = [
        ("hold", "wait||0||0|0", InvoiceCommand::Wait {}),
        ("hold", interrupted, InvoiceCommand::Wait {}),
        (
            "payment",
            "charge|acme|1|acme is down|0|0",
            InvoiceCommand::Charge { bank },
        ),
        ("reminder", "remind||1|busy|0|1", InvoiceCommand::Remind {}),
    ]
    .map(|(name, row, command)| format!("{name}|invoices|ann|{row}|{}", hex(&command)));

    let (cluster, ann) = start_node(false).await?;
    ann.collect().await?;

    // The second task cancels the first. The handler fails, so that outcome stays in the queue.
    ann.hold().await?;
    ann.hold().await?;
    expect(columns, "tasks", &[&hold, &payment, &reminder]).await;
    expect("key, recipient", "parked", &["ann|ann"]).await;
    expect("count(*)", "timers", &["0"]).await;

    // The view shows the same row during the backoff, when a stop would interrupt nothing.
    charge_hangs.notified().await;
    stop(&cluster).await;
    drop((cluster, ann));

    let (_cluster, ann) = start_node(true).await?;
    expect(columns, "tasks", &[&later_hold, &reminder]).await;
    assert_eq!(ann.attempts().await?, [3]);

    Ok(())
}
