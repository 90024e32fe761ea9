//! A node process: hosts a subset of the customer and article shards, and processes orders.

use std::error::Error;
use std::fs;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::routing::get;
use greenroom::Entities;
use greenroom::prelude::*;
use greenroom::remote::{ReconnectingRef, TlsIdentity};
use greenroom_protocols::event_sourcing::{EventStoreState, Journaled, ReplicatedEventStore};
use greenroom_protocols::inspect::Inspector;
use greenroom_protocols::membership::Membership;
use greenroom_protocols::replicated_log::ReplicatedLog;
use greenroom_protocols::saga::Orchestrator;
use greenroom_protocols::sharding::Sharding;
use greenroom_protocols::two_phase::{
    self, Coordinator, DecisionLog, TransactionalTable, TwoPhaseConfig, run_coordinator_failover,
};
use greenroom_resilience::Pipeline;
use greenroom_support::processes::{NodeSpec, RunningNode};
use metrics_exporter_prometheus::PrometheusBuilder;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::time::interval;

use crate::gateway::{GATEWAY, Gateway};
use crate::inventory::{Inventory, InventoryMsg};
use crate::saga::{bank_pipeline, order_saga};
use crate::status::StatusReporter;
use crate::wallet;

/// Initial funds of each customer and initial stock of each article.
const INITIAL_CUSTOMER_CENTS: u64 = 5_000_000;
const INITIAL_STOCK: u64 = 3_000;

/// The name under which the bank is published, and the name of the file that holds its address.
pub const BANK: &str = "bank";

/// Extension of the marker file that makes a node run the new release.
pub const UPGRADED: &str = "upgraded";

pub async fn run(node_args: &NodeSpec) -> Result<(), Box<dyn Error>> {
    let name = node_args.name();
    let runtime = start_node(node_args).await?;
    let (system, node) = (runtime.system.clone(), runtime.node.clone());
    let membership = Membership::builder(&node).advertise_address(&name);
    let membership = membership
        .seeds(node_args.node_names().take(2))
        .start(&system)
        .await?;

    let shard_log = runtime.open_log(node_args.node_names(), "shards").await?;
    let event_log = runtime.open_log(node_args.node_names(), "events").await?;
    let sharding = Sharding::builder(&node, "shop")
        .coordinator_log(&shard_log)
        .start(&system)
        .await?;
    let articles = spawn_inventories(&sharding, &event_log, "articles", INITIAL_STOCK).await?;
    let customers =
        spawn_inventories(&sharding, &event_log, "customers", INITIAL_CUSTOMER_CENTS).await?;

    let pipeline = bank_pipeline()?;
    let bank = ReconnectingRef::new(&node, "external", BANK).address(&fs::read_to_string(BANK)?);
    let is_upgraded = fs::exists(format!("{name}.{UPGRADED}"))?;
    let saga = order_saga(is_upgraded, &articles, &customers, &bank, &pipeline)?;
    let journal = runtime.journal("orders");
    let orders = Orchestrator::open(&system, saga, journal.clone()).await?;

    two_phase::enable_discovery(&node).await?;
    let decision_log = runtime
        .open_log(node_args.node_names(), "decisions")
        .await?;
    let wallet = Arc::new(TransactionalTable::new(runtime.journal("wallet")));
    let wallet_key = wallet::participant_key(&name);
    let opening = wallet_key.open(&system, Arc::clone(&wallet), TwoPhaseConfig::default());
    let participant = opening.await?;
    let coordinator = start_coordinator(&system, &name, decision_log.clone()).await?;

    let gateway = Gateway {
        name,
        orders: orders.clone(),
        articles,
        customers,
        coordinator,
        wallet,
        journal,
        is_flooding: watch::Sender::new(false),
    };
    node.publish(
        GATEWAY,
        &system.spawn("gateway", move || gateway.clone()).await?,
    );
    let inspector = Inspector::default()
        .node(&node)
        .membership(&membership)
        .log("shards", &shard_log)
        .log("events", &event_log)
        .log("decisions", &decision_log)
        .sharding("shop", &sharding)
        .sagas("orders", &orders)
        .participant("wallet", &participant)
        .pipeline(&pipeline);
    let http_address = serve_http(&system, node.address().ip(), &inspector, &pipeline).await?;
    let reporter = StatusReporter {
        inspector,
        http_address,
        is_upgraded,
    };
    reporter.run().await?;
    // A graceful shutdown hands off this node's shards and leaves the cluster.
    Ok(system.shutdown().await?)
}

/// Starts the node with TLS and sets its Raft election timeouts.
async fn start_node(node_args: &NodeSpec) -> Result<RunningNode, Box<dyn Error>> {
    let name = node_args.name();
    let pem = |extension: &str| fs::read(format!("{name}.{extension}"));
    let identity = TlsIdentity::from_pem(pem("certificate")?, pem("key")?, pem("authority")?)?;
    // Disable the link-level timeout: gossip membership decides when a peer is down.
    let node = node_args
        .node_builder()
        .tls(identity)
        .down_after(Duration::MAX);
    let mut runtime = RunningNode::start_with(node_args, node).await?;
    // The nodes may share as few as two cores. Longer timeouts keep scheduling delays from
    // triggering elections.
    runtime.raft_config.election_timeout_min = Duration::from_secs(1);
    runtime.raft_config.election_timeout_max = Duration::from_secs(2);
    Ok(runtime)
}

async fn spawn_inventories(
    sharding: &Sharding,
    event_log: &ReplicatedLog<EventStoreState>,
    entity_type: &str,
    initial_amount: u64,
) -> Result<Entities<u32, InventoryMsg>, SpawnError> {
    let store = Arc::new(ReplicatedEventStore::new(event_log, entity_type));
    let factory = move |id: &u32, lease| Inventory {
        initial_amount,
        state: Journaled::new(&store, id, lease),
    };
    sharding.entities(entity_type, factory).await
}

/// Starts this node's two-phase commit coordinator, and the failover task that resolves the
/// transactions of failed coordinators.
async fn start_coordinator(
    system: &System,
    name: &str,
    decision_log: ReplicatedLog<DecisionLog>,
) -> Result<Coordinator, SpawnError> {
    let task_system = system.clone();
    let coordinator =
        Coordinator::open_replicated(system, name, &decision_log, TwoPhaseConfig::default())
            .await?;
    tokio::spawn(async move {
        run_coordinator_failover(&task_system, &decision_log, TwoPhaseConfig::default()).await
    });
    Ok(coordinator)
}

/// Serves `/actors`, `/cluster` and Prometheus `/metrics` on a free port of `host`. Returns the
/// server's address.
async fn serve_http(
    system: &System,
    host: IpAddr,
    inspector: &Inspector,
    pipeline: &Pipeline,
) -> Result<String, Box<dyn Error>> {
    let metrics = PrometheusBuilder::new().install_recorder()?;
    let (pipeline, recorder) = (pipeline.clone(), metrics.clone());
    tokio::spawn(async move {
        let mut ticks = interval(Duration::from_secs(1));
        loop {
            ticks.tick().await;
            pipeline.report_metrics();
            // Without this, histogram samples accumulate until the next scrape.
            recorder.run_upkeep();
        }
    });
    let task_system = system.clone();
    tokio::spawn(async move { task_system.report_metrics(Duration::from_secs(1)).await });
    let (task_system, reporter) = (system.clone(), inspector.clone());
    tokio::spawn(async move {
        reporter
            .report_metrics(&task_system, Duration::from_secs(1))
            .await
    });
    let routes = system.routes().merge(inspector.routes());
    let routes = routes.route("/metrics", get(async move || metrics.render()));
    let listener = TcpListener::bind((host, 0)).await?;
    let address = listener.local_addr()?.to_string();
    tokio::spawn(async move { axum::serve(listener, routes).await });
    Ok(address)
}
