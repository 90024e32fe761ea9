//! Listing the work that a restore has put in doubt, and deciding it with the listed commands.

use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use greenroom::cluster::backup::force_new_cluster;
use greenroom::durable::{Schedule, Task};
use greenroom::prelude::*;
use greenroom::saga::{SagaDefinition, SagaSignal, Sagas, StepContext, StepError};
use greenroom::two_phase::{
    Decision, ParticipantKey, ParticipantLog, ParticipantRecord, ResourceManager, Vote,
};
use greenroom_harness::{TOKEN, assert_contains};
use greenroom_support::wait::eventually;
use tempfile::TempDir;

use crate::in_process;

const PAID: SagaSignal<()> = SagaSignal::new("paid");

struct Customer;

#[entity(name = "customers", state = ())]
impl Customer {
    #[message]
    fn greet(&self, ctx: &mut EntityContext<Self>) {
        ctx.run().mail();
    }

    #[message]
    fn forget_after(&self, seconds: u64, ctx: &mut EntityContext<Self>) {
        let delay = Schedule::after(Duration::from_secs(seconds));
        ctx.set_timer(format!("after {seconds} s"), delay).forget();
    }

    #[message]
    fn forget(&self) {}

    #[task]
    async fn mail(&self, _task: Task) -> Result<(), StepError> {
        Err(StepError::unknown("the mail server is down"))
    }
}

/// A resource whose records the test keeps.
#[derive(Default)]
struct Resource(Mutex<Vec<ParticipantRecord>>);

impl Resource {
    fn records(&self) -> Vec<ParticipantRecord> {
        self.0.lock().expect("no panic").clone()
    }
}

impl ResourceManager for Resource {
    type Operation = ();

    async fn recover(&self, _: &str) -> Result<ParticipantLog, Failure> {
        let mut log = ParticipantLog::default();
        self.records().iter().for_each(|record| log.apply(record));
        Ok(log)
    }

    async fn prepare(&self, record: ParticipantRecord, _: Vec<()>) -> Result<Vote, Failure> {
        self.0.lock().expect("no panic").push(record);
        Ok(Vote::Yes)
    }

    async fn finish(&self, record: ParticipantRecord, _: Decision) -> Result<(), Failure> {
        self.0.lock().expect("no panic").push(record);
        Ok(())
    }

    async fn commit_one_phase(&self, _: ParticipantRecord, _: Vec<()>) -> Result<Vote, Failure> {
        unreachable!("each transaction has two participants")
    }
}

async fn start(dir: &Path, id: u8) -> (Cluster, DurableEntities<Customer>, Sagas<()>) {
    let admin = format!("[admin]\nlisten = '127.0.0.1:0'\ntoken = '{TOKEN}'\nallow_writes = true");
    let builder = Cluster::builder().node_name("n1").toml(&admin);
    let builder = builder.data_dir(dir).cluster_id(id);
    let cluster = builder
        .start(&System::new("shop"))
        .await
        .expect("it starts");

    let call = async |_: StepContext<()>| Ok(());
    let order = SagaDefinition::builder("order")
        .compensatable("reserve", [], call, call)
        .wait_for(PAID, ["reserve"], Duration::from_hours(1));
    let orders = cluster.sagas("orders", order.build().expect("the steps are valid"));
    let orders = orders.await.expect("they start");
    let customers = cluster.durable(|_| Customer).await.expect("they start");
    (cluster, customers, orders)
}

const NORTH: ParticipantKey<()> = ParticipantKey::from_static("north");
const SOUTH: ParticipantKey<()> = ParticipantKey::from_static("south");

/// Runs a cluster in `dir` that starts a task and three sagas, and commits at `north`.
async fn run_lost_cluster(dir: &Path, north: Arc<Resource>) -> Result<(), Failure> {
    let (cluster, customers, orders) = start(dir, 0).await;
    customers.get("ann").greet().await?;
    for id in ["-ann's", "bob", "cem"] {
        orders.start(id, ()).await?;
    }

    cluster.participant(&NORTH, north).await?;
    cluster
        .participant::<Resource>(&SOUTH, Arc::default())
        .await?;
    let coordinator = cluster.coordinator().await?;
    let transaction = coordinator.begin().enlist(&NORTH, &()).enlist(&SOUTH, &());
    transaction.commit().await?;

    let listed = in_process::cli(&cluster).ok("in-doubt").await;
    assert_contains(&listed, &["nothing is in doubt"]);
    Ok(cluster.system().shutdown().await?)
}

#[tokio::test]
async fn listed_commands_decide_all_work_in_doubt() {
    let dir = TempDir::new().unwrap();
    let resource = Arc::<Resource>::default();
    run_lost_cluster(dir.path(), Arc::clone(&resource))
        .await
        .unwrap();

    // North has only voted, and south does not run.
    force_new_cluster(dir.path(), 1).await.unwrap();
    resource.0.lock().unwrap().truncate(1);
    let transaction = resource.records()[0].id().to_string();

    let (cluster, customers, orders) = start(dir.path(), 1).await;
    for seconds in [0, 3_600] {
        customers.get("bob").forget_after(seconds).await.unwrap();
    }
    cluster
        .participant(&NORTH, Arc::clone(&resource))
        .await
        .unwrap();
    let cli = in_process::cli(&cluster);

    let list = cli.json("in-doubt").await;
    let items = list["items"].as_array().unwrap();
    let kinds: Vec<_> = items.iter().map(|item| item["kind"].clone()).collect();
    assert_eq!(
        kinds,
        [
            "transaction",
            "saga",
            "saga",
            "saga",
            "task",
            "timer",
            "pause"
        ]
    );
    assert_contains(
        &cli.ok("in-doubt").await,
        &[
            &format!("transaction {transaction}\n  prepared at north; no word from south"),
            "saga orders/bob",
            "timer customers/bob\n  \"after 0 s\" is due",
            items[2]["idempotency_keys"][0].as_str().unwrap(),
            items[4]["idempotency_keys"][0].as_str().unwrap(),
            r"greenroom sagas cancel -- orders '-ann'\''s'  #",
        ],
    );
    assert_contains(&cli.ok("sagas list").await, &["in doubt"]);

    cli.ok("sagas force-finish -- orders -ann's completed")
        .await;
    for (item, choice) in [(0, 0), (2, 1), (4, 0), (5, 0), (6, 0)] {
        let line = items[item]["commands"][choice].as_str().unwrap();
        let (command, _comment) = line.split_once("  #").unwrap();
        cli.ok(command.strip_prefix("greenroom ").unwrap()).await;
    }

    assert_eq!(cli.json("sagas clear-doubt --all").await, 1);
    let is_decided = async || cli.ok("in-doubt").await.contains("nothing is in doubt");
    eventually("all work is decided", is_decided).await;
    assert_eq!(resource.records().len(), 2);
    assert_eq!(orders.waiting("", 3).await.unwrap().len(), 2);

    let timeline = cli.ok("sagas show orders bob").await;
    assert_contains(&timeline, &["cleared the doubt"]);
}
