//! Operating a cluster on PostgreSQL alone with only its URL, under a role without `CREATE`.

use std::time::Duration;

use greenroom::cluster::ClusterBuilder;
use greenroom::durable::{SagaName, Schedule, TaskOutcome};
use greenroom::prelude::*;
use greenroom::saga::{SagaDefinition, SagaError, SagaSignal, SagaState, Sagas};
use greenroom_harness::{Cli, DEADLINE, assert_contains};
use greenroom_support::postgres::Server;
use greenroom_support::wait::eventually;
use serde_json::json;

const SHIPMENTS: SagaName<String, String> = SagaName::new("shipments");
const DELIVERED: SagaSignal<String> = SagaSignal::new("delivered");
const ADDRESS: &str = "1 Secret Lane";

struct Order;

#[entity(name = "orders", state = bool)]
impl Order {
    #[message]
    fn place(&self, ctx: &mut EntityContext<Self>) {
        *ctx.state_mut() = false;
        let id = ctx.key().clone();
        ctx.start_saga(SHIPMENTS, &id, &ADDRESS.to_owned())
            .then()
            .settle();
        ctx.set_timer("close", Schedule::after(Duration::from_hours(1)))
            .place();
    }

    #[message]
    fn settle(&self, outcome: TaskOutcome<String>, ctx: &mut EntityContext<Self>) {
        drop(outcome);
        *ctx.state_mut() = true;
    }
}

/// The orders of a release that was never deployed.
struct Experiment;

#[entity(name = "orders", state = bool)]
impl Experiment {
    #[message]
    fn remind(&self, ctx: &mut EntityContext<Self>) {
        let hour = Schedule::after(Duration::from_hours(1));
        ctx.set_timer("reminder", hour).remind();
    }
}

fn url(server: &Server, role: &str) -> String {
    let url = server.connection_string();
    url.replace("user=greenroom", &format!("user={role}"))
}

fn cli(server: &Server, role: &str) -> Cli {
    Cli::default().env("GREENROOM__POSTGRES__URL", &url(server, role))
}

/// Returns a server with the schema of the cluster `shop`, which only the role `app` may use.
async fn migrated_server() -> Server {
    let server = Server::start_with_options("-c fsync=off").expect("PostgreSQL is installed");
    server.psql(
        "CREATE ROLE app LOGIN; CREATE ROLE reader LOGIN IN ROLE pg_read_all_data; CREATE ROLE anon;
        ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO anon",
    );

    let schema = Cli::default()
        .ok("sql schema --cluster shop --role app")
        .await;
    let inbox = Cli::default().ok("sql inbox --role app").await;
    server.psql(&format!("{schema}{inbox}"));

    let privileges =
        "SELECT has_table_privilege('anon', 'greenroom_shop.greenroom_members', 'INSERT'),
        has_table_privilege('app', 'public.greenroom_inbox', 'DELETE')";
    assert_eq!(server.query(privileges), "f|t");
    server
}

fn node(server: &Server, settings: &str) -> ClusterBuilder {
    let builder = Cluster::builder()
        .cluster_name("shop")
        .postgres(url(server, "app"));
    builder
        .toml("sharding.shard_count = 8\npostgres.lease_ttl = '2s'")
        .toml(settings)
}

async fn start(builder: ClusterBuilder) -> (Cluster, Sagas<String, String>) {
    let cluster = builder
        .start(&System::new("shop"))
        .await
        .expect("the node starts");
    let shipment =
        SagaDefinition::builder("shipment").wait_for(DELIVERED, [], Duration::from_hours(1));
    let shipments = cluster.sagas(SHIPMENTS, shipment.build().expect("it is valid"));
    let shipments = shipments.await.expect("the sagas start");
    (cluster, shipments)
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn stuck_order_is_found_freed_and_erased_smoke() {
    let server = migrated_server().await;
    let (cluster, shipments) = start(node(&server, "cluster.mark = 'production'")).await;
    let orders = cluster.durable(|_| Order).await.unwrap();
    let cli = cli(&server, "app");
    cli.ok("status --wait").await;
    assert_eq!(cli.json("members").await.as_array().unwrap().len(), 1);

    cli.ok("tasks pause").await;
    assert_contains(&cli.ok("status").await, &["paused", "tasks resume"]);
    cli.ok("tasks resume").await;

    for key in ["ann", "bob"] {
        orders.get(key).place().timeout(DEADLINE).await.unwrap();
    }
    let waits = async || cli.json("entity show orders ann").await["waits_for"].clone();
    let saga = json!([{ "kind": "saga", "name": "shipments", "id": "ann" }]);
    eventually("the order waits for its saga", async || {
        waits().await == saga
    })
    .await;

    cli.fails("sagas erase shipments ann", &["has not finished"])
        .await;
    cli.ok("sagas cancel shipments ann").await;
    eventually("the order is free", async || waits().await == json!([])).await;

    shipments
        .signal("bob", DELIVERED, ADDRESS.to_owned())
        .await
        .unwrap();
    let is_finished = async || {
        matches!(
            shipments.status("bob").await,
            Ok(Some(SagaState::Finished(_)))
        )
    };
    eventually("the shipment has arrived", is_finished).await;

    let copies = format!(
        "SELECT count(*) FROM greenroom_shop.greenroom_records
        WHERE substr(key, 1, 1) = '\\x07' AND position('{ADDRESS}'::bytea IN value) > 0"
    );
    assert_ne!(server.query(&copies), "0");
    for id in ["ann", "bob", "bob"] {
        cli.ok(&format!("sagas erase shipments {id}")).await;
    }
    assert_eq!(server.query(&copies), "0");

    let repeat = shipments.run("bob", ADDRESS.to_owned()).await;
    assert!(matches!(repeat, Err(SagaError::Result(_))), "{repeat:?}");
    let listed = "SELECT id, state FROM greenroom_shop.greenroom_sagas ORDER BY id";
    assert_eq!(server.query(listed), "ann|aborted\nbob|completed");

    assert_eq!(
        server.query("SELECT count(*) FROM greenroom_shop.greenroom_members"),
        "1"
    );
    cluster.system().shutdown().await.unwrap();
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn only_a_role_that_could_start_a_node_is_an_operator() {
    let server = migrated_server().await;
    let app = cli(&server, "app");
    app.fails("status", &["no cluster on PostgreSQL alone has started"])
        .await;

    let (cluster, _) = start(node(&server, "admin.allow_writes = false")).await;
    let (writable, _) = start(node(&server, "")).await;
    app.ok("status").await;
    for _ in 0..4 {
        app.fails("tasks pause", &["read-only"]).await;
    }
    writable.system().shutdown().await.unwrap();
    app.fails("backup save file", &["pg_dump"]).await;
    app.fails("raise-cluster-id 1", &["greenroom_shop", "is running"])
        .await;
    cli(&server, "reader")
        .fails("status", &["cannot publish a key"])
        .await;

    // A copy accepts the key, and has the address of the node, which does not.
    let copy = Server::start_with_options("-c fsync=off").unwrap();
    copy.psql("CREATE ROLE app LOGIN; CREATE ROLE anon");
    copy.restore(&server.dump("greenroom_shop"));
    cli(&copy, "greenroom")
        .fails("status", &["not a copy"])
        .await;

    server.psql(
        &Cli::default()
            .ok("sql schema --cluster mail --role app")
            .await,
    );
    app.fails("status", &[r#"["mail", "shop"]"#, "--cluster"])
        .await;
    app.fails("status --cluster typo", &[r#"["mail", "shop"]"#])
        .await;
    app.ok("status --cluster shop").await;
    app.fails("raise-cluster-id 1", &["--cluster"]).await;

    cluster.system().shutdown().await.unwrap();
    app.fails(
        "status --cluster shop",
        &["no node of the cluster is running"],
    )
    .await;
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn stranded_timers_are_cancelled_and_no_others() {
    let server = migrated_server().await;
    let (laptop, _) = start(node(&server, "")).await;
    let experiments = laptop.durable(|_| Experiment).await.unwrap();
    for key in ["ann", "bob"] {
        experiments
            .get(key)
            .remind()
            .timeout(DEADLINE)
            .await
            .unwrap();
    }
    let cli = cli(&server, "app");
    cli.ok("status --wait").await;
    laptop.system().shutdown().await.unwrap();

    let (cluster, _) = start(node(&server, "")).await;
    let orders = cluster.durable(|_| Order).await.unwrap();
    orders.get("ann").place().timeout(DEADLINE).await.unwrap();
    let advises = async || {
        cli.ok("status")
            .await
            .contains("greenroom timers cancel orders remind")
    };
    eventually("the node reports the timers", advises).await;

    cli.fails("timers cancel orders place", &["not stranded"])
        .await;
    assert_eq!(
        cli.json("timers cancel orders remind").await["cancelled"],
        2
    );
    cli.ok("status --wait").await;

    let timers = server.query("SELECT key, name FROM greenroom_shop.greenroom_timers");
    assert_eq!(timers, "ann|close");
    cluster.system().shutdown().await.unwrap();
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn new_node_needs_the_mark_and_waits_for_its_shards() {
    let server = migrated_server().await;
    let cli = cli(&server, "app");
    let shards = async |cluster: &Cluster| {
        let status = cli.json(&format!("status {}", cluster.node().name())).await;
        status["shards"].as_u64().unwrap()
    };
    let is_ready = async |cluster: &Cluster| cluster.readiness().await.is_ok();

    let (old, _) = start(node(&server, "")).await;
    old.finish_setup();
    eventually("the first node is ready", async || is_ready(&old).await).await;

    let marked =
        |probation| format!("cluster.mark = 'production'\nhealth.probation = '{probation}'");
    let (slow, _) = start(node(&server, &marked("1h"))).await;
    eventually("a node is ready on probation", async || {
        is_ready(&slow).await
    })
    .await;

    for settings in ["", "cluster.mark = 'staging'"] {
        let refusal = node(&server, settings)
            .start(&System::new("shop"))
            .await
            .unwrap_err();
        assert_contains(&refusal.to_string(), &["cluster.mark", "\"production\""]);
    }

    let (quick, _) = start(node(&server, &marked("100ms"))).await;
    eventually("a probation ends", async || shards(&quick).await > 0).await;
    assert!(is_ready(&old).await);
    assert_eq!(shards(&slow).await, 0);

    slow.finish_setup();
    eventually("the setup ends one", async || shards(&slow).await > 0).await;
    for cluster in [old, slow, quick] {
        cluster.system().shutdown().await.unwrap();
    }
}
