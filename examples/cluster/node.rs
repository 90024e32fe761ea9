//! One of the nodes: has its share of customers and articles, and takes orders.

use std::error::Error;
use std::fs;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::routing::get;
use greenroom::Entities;
use greenroom::prelude::*;
use greenroom::remote::{Identity, PeerRef};
use greenroom_protocols::entities::Shards;
use greenroom_protocols::events::{Journaled, ReplicatedEvents, Stories};
use greenroom_protocols::inspect::Inspector;
use greenroom_protocols::log::Log;
use greenroom_protocols::membership::Membership;
use greenroom_protocols::saga::Sagas;
use greenroom_protocols::two_phase::{self, Decisions, Settings, Table, Transactions, stand_in};
use greenroom_resilience::Pipeline;
use greenroom_support::processes::{Begun, Seat};
use metrics_exporter_prometheus::PrometheusBuilder;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::time::interval;

use crate::desk::{DESK, Desk};
use crate::known::Watch;
use crate::plan::{plan, policies};
use crate::supply::{Supply, SupplyMsg};
use crate::till;

/// What a customer has at first, in cents, and what the shop has of an article.
const MONEY: u64 = 5_000_000;
const PIECES: u64 = 3_000;

/// What the bank is published as, and the file with its address.
pub const BANK: &str = "bank";

/// The file of a node that runs the next release.
pub const UPGRADED: &str = "upgraded";

pub async fn run(seat: &Seat) -> Result<(), Box<dyn Error>> {
    let name = seat.name();
    let pem = |what: &str| fs::read(format!("{name}.{what}"));
    let identity = Identity::from_pem(pem("certificate")?, pem("key")?, pem("authority")?)?;
    // Who is lost, the members find out together.
    let node = seat.bind().tls(identity).lost_after(Duration::MAX);
    let mut begun = Begun::with(seat, node).await?;
    let (system, node) = (begun.system.clone(), begun.node.clone());
    let membership = Membership::of(&node).address(&name);
    let membership = membership.seeds(seat.all().take(2)).start(&system).await?;

    // Five processes share two cores: one that has to wait for its turn is not gone.
    begun.settings.election_min = Duration::from_secs(1);
    begun.settings.election_max = Duration::from_secs(2);
    let table = begun.log(seat.all(), "shards").await?;
    let events = begun.log(seat.all(), "events").await?;
    let shards = Shards::of(&node, "shop").log(&table).start(&system).await?;
    let articles = supplies(&shards, &events, "articles", PIECES).await?;
    let customers = supplies(&shards, &events, "customers", MONEY).await?;

    let policies = policies()?;
    let bank = PeerRef::new(&node, "outside", BANK).address(&fs::read_to_string(BANK)?);
    let is_upgraded = fs::exists(format!("{name}.{UPGRADED}"))?;
    let plan = plan(is_upgraded, &articles, &customers, &bank, &policies)?;
    let journal = begun.journal("orders");
    let orders = Sagas::open(&system, plan, journal.clone()).await?;

    two_phase::share(&node).await?;
    let decisions = begun.log(seat.all(), "decisions").await?;
    let till = Arc::new(Table::new(begun.journal("till")));
    let party = till::of(&name);
    let party = party.open(&system, Arc::clone(&till), Settings::default());
    let party = party.await?;
    let bank = transactions(&system, &name, decisions.clone()).await?;

    let desk = Desk {
        name,
        orders: orders.clone(),
        articles,
        customers,
        bank,
        till,
        journal,
        is_flooding: watch::Sender::new(false),
    };
    node.publish(DESK, &system.spawn("desk", move || desk.clone()).await?);
    let inspector = Inspector::default()
        .membership(&membership)
        .log("shards", &table)
        .log("events", &events)
        .log("decisions", &decisions)
        .shards("shop", &shards)
        .sagas("orders", &orders)
        .seat("till", &party)
        .pipeline(&policies);
    let http = serve(&system, node.address().ip(), &inspector, &policies).await?;
    let watch = Watch {
        inspector,
        http,
        is_upgraded,
    };
    watch.tell().await?;
    // Gives its entities to others, and takes leave of them.
    Ok(system.shutdown().await?)
}

async fn supplies(
    shards: &Shards,
    events: &Log<Stories>,
    kind: &str,
    whole: u64,
) -> Result<Entities<u32, SupplyMsg>, SpawnError> {
    let store = Arc::new(ReplicatedEvents::new(events, kind));
    let supply = move |number: &u32, seat| Supply {
        whole,
        taken: Journaled::new(&store, number, seat),
    };
    shards.entities(kind, supply).await
}

/// Decides about transactions, also about those of a node that is gone.
async fn transactions(
    system: &System,
    name: &str,
    decisions: Log<Decisions>,
) -> Result<Transactions, SpawnError> {
    let own = system.clone();
    let bank = Transactions::on(system, name, &decisions, Settings::default()).await?;
    tokio::spawn(async move { stand_in(&own, &decisions, Settings::default()).await });
    Ok(bank)
}

/// Shows the actors of this node, what it knows of the cluster, and its metrics as Prometheus reads
/// them; says where.
async fn serve(
    system: &System,
    host: IpAddr,
    inspector: &Inspector,
    policies: &Pipeline,
) -> Result<String, Box<dyn Error>> {
    let metrics = PrometheusBuilder::new().install_recorder()?;
    let policies = policies.clone();
    tokio::spawn(async move {
        let mut ticks = interval(Duration::from_secs(1));
        loop {
            ticks.tick().await;
            policies.report_metrics();
        }
    });
    let own = system.clone();
    tokio::spawn(async move { own.report_metrics(Duration::from_secs(1)).await });
    let routes = system.routes().merge(inspector.routes());
    let routes = routes.route("/metrics", get(async move || metrics.render()));
    let listener = TcpListener::bind((host, 0)).await?;
    let address = listener.local_addr()?.to_string();
    tokio::spawn(async move { axum::serve(listener, routes).await });
    Ok(address)
}
