//! Restoring a backup that has a pending timer, a saga in flight and a node-local journal.

use std::future::ready;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use greenroom::cluster::Cluster;
use greenroom::durable::{Schedule, Tick};
use greenroom::prelude::*;
use greenroom::saga::{
    IdempotencyKey, SagaConfig, SagaDefinition, Sagas, StepConfig, StepContext, StepError,
};
use greenroom::unstable::journal::{JournalExt, WriteBatch};
use greenroom_harness::{Cli, DEADLINE, TOKEN};
use tokio::sync::mpsc::{self, Receiver, Sender};
use tokio::time::timeout;

use crate::in_process;

const HOUR: Duration = Duration::from_secs(3600);

struct Alarm(Sender<Tick>);

#[entity(name = "alarms", state = ())]
impl Alarm {
    #[message]
    fn set(&self, ctx: &mut EntityContext<Self>) {
        ctx.set_timer("remind", Schedule::after(HOUR)).ring();
    }

    #[message]
    fn cancel(&self, ctx: &mut EntityContext<Self>) -> bool {
        ctx.cancel_timer("remind")
    }

    #[message]
    fn ring(&self, ctx: &mut EntityContext<Self>) {
        let tick = ctx.tick().expect("only the timer rings");
        _ = self.0.try_send(tick.clone());
    }
}

struct Shop {
    cluster: Cluster,
    alarms: DurableEntities<Alarm>,
    orders: Sagas<u32>,
    ticks: Receiver<Tick>,
    attempts: Receiver<IdempotencyKey>,
}

/// Starts a cluster of one node. Only a restored one can ship orders, and it runs two hours later.
async fn start(dir: &Path, name: &str, id: u8) -> Shop {
    let admin = format!("[admin]\nlisten = '127.0.0.1:0'\ntoken = '{TOKEN}'\nallow_writes = true");
    let builder = Cluster::builder().node_name(name).data_dir(dir.join(name));
    let builder = builder.toml(&admin).cluster_id(id);
    let clock = move || UNIX_EPOCH + 2 * HOUR * u32::from(id);
    let system = System::builder("shop").wall_clock(clock).build();
    let cluster = builder.start(&system).await.expect("start");

    let (ticked, ticks) = mpsc::channel(16);
    let alarms = cluster.durable(move |_| Alarm(ticked.clone()));
    let alarms = alarms.await.expect("start the entities");

    let (attempted, attempts) = mpsc::channel(16);
    let step = |succeeds: bool| {
        let attempted = attempted.clone();
        move |step: StepContext<u32>| {
            _ = attempted.try_send(step.idempotency_key().clone());
            let down = StepError::Unknown("the service is down".to_owned());
            ready(succeeds.then_some(()).ok_or(down))
        }
    };

    let config = SagaConfig::default().steps(StepConfig::default().max_attempts(u32::MAX));
    let order = SagaDefinition::builder("order").config(config);

    let order = order
        .retriable("pack", [], step(true))
        .retriable("ship", ["pack"], step(id > 0));
    let orders = cluster.sagas("orders", order.build().expect("a valid definition"));
    let orders = orders.await.expect("start the sagas");
    Shop {
        cluster,
        alarms,
        orders,
        ticks,
        attempts,
    }
}

async fn next<T>(receiver: &mut Receiver<T>) -> T {
    let received = timeout(DEADLINE, receiver.recv()).await;
    received.expect("a value arrives").expect("the node runs")
}

#[tokio::test]
async fn restored_cluster_fires_the_timer_and_resumes_the_saga() {
    let temporary = tempfile::tempdir().unwrap();
    let mut old = start(temporary.path(), "old", 0).await;
    let alarm = old.alarms.get("ann");
    alarm.set().timeout(DEADLINE).await.unwrap();
    old.orders.start("a", 1).await.unwrap();
    assert_eq!(next(&mut old.attempts).await.step, "pack");

    let original = next(&mut old.attempts).await;
    let mut batch = WriteBatch::default();
    batch.put(0, 0, vec![7]);
    old.cluster
        .journal("notes")
        .expect("the node has a name")
        .write(batch)
        .await
        .unwrap();

    let cli = in_process::cli(&old.cluster);
    let dir = temporary.path().display();
    cli.ok(&format!("backup save {dir}/logs")).await;
    cli.ok(&format!("backup save --local {dir}/local")).await;
    assert!(alarm.cancel().timeout(DEADLINE).await.unwrap());

    old.cluster.system().shutdown().await.unwrap();

    for file in ["logs", "local"] {
        let target = format!("--node new --data-dir {dir}/new --cluster-id 1");
        Cli::default()
            .ok(&format!("backup restore {dir}/{file} {target}"))
            .await;
    }

    let mut new = start(temporary.path(), "new", 1).await;
    in_process::cli(&new.cluster).ok("tasks resume").await;

    let tick = next(&mut new.ticks).await;
    assert_eq!((&*tick.name, tick.due), ("remind", UNIX_EPOCH + HOUR));

    let resumed = next(&mut new.attempts).await;
    assert!(resumed.epoch > original.epoch);
    assert_eq!(
        (resumed.executor, resumed.saga, resumed.step.as_str()),
        (original.executor, original.saga, "ship")
    );
    assert_eq!(new.orders.run("a", 1).await.unwrap(), Ok(()));

    let notes = new
        .cluster
        .journal("notes")
        .expect("the node has a name")
        .read_all(0)
        .await
        .unwrap();
    assert_eq!(notes, [(0, vec![7])]);

    new.cluster.system().shutdown().await.unwrap();
}
