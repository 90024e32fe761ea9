//! A node process: hosts a subset of the customer and article shards, and processes orders.

use std::error::Error;
use std::sync::Arc;
use std::{fs, io};

use greenroom::cluster::{Cluster, ClusterBuilder};
use greenroom::prelude::*;
use greenroom::remote::ReconnectingRef;
use greenroom::two_phase::TransactionalTable;
use greenroom_launcher::NodeSpec;
use tokio::net::TcpListener;
use tokio::sync::watch;

use crate::backend::{CONFIG_FILE, ETCD_KEY};
use crate::gateway::{GATEWAY, Gateway};
use crate::inventory::Inventory;
use crate::saga::{bank_pipeline, order_saga};
use crate::status::StatusReporter;
use crate::{prometheus, wallet};

/// The name under which the bank is published, and the name of the file that holds its address.
pub const BANK: &str = "bank";

/// Extension of the marker file that makes a node run the new release.
pub const UPGRADED: &str = "upgraded";

pub async fn run(spec: &NodeSpec) -> Result<(), Box<dyn Error>> {
    let name = spec.name();
    let system = System::new(&name);
    let cluster = configure(spec)?.start(&system).await?;

    // The parent process reads the address from the first line.
    println!("{}", cluster.node().address());

    let inventories = cluster.durable(|key: &String| Inventory::new(key)).await?;

    let pipeline = bank_pipeline()?;
    cluster.register_pipeline(&pipeline);
    let bank_address = fs::read_to_string(BANK)?;
    let bank = ReconnectingRef::new(cluster.node(), "external", BANK).address(&bank_address);

    let is_upgraded = fs::exists(format!("{name}.{UPGRADED}"))?;
    let saga = order_saga(is_upgraded, &inventories, &bank, &pipeline)?;
    let orders = cluster.sagas("orders", saga).await?;

    let wallet = Arc::new(TransactionalTable::new(cluster.journal("wallet")?));
    cluster
        .participant(&wallet::participant_key(&name), Arc::clone(&wallet))
        .await?;

    let gateway = Gateway {
        name,
        orders,
        inventories,
        coordinator: cluster.coordinator().await?,
        wallet,
        is_flooding: watch::Sender::new(false),
    };
    let gateway = system.spawn("gateway", move || gateway.clone()).await?;
    cluster.node().publish(GATEWAY, &gateway);

    let reporter = StatusReporter {
        http_address: serve_http(&cluster).await?,
        routes: cluster.routes(),
        is_upgraded,
    };
    reporter.run().await?;

    // A graceful shutdown hands off this node's shards and leaves the cluster.
    system.shutdown().await?;
    Ok(())
}

fn configure(spec: &NodeSpec) -> io::Result<ClusterBuilder> {
    let name = spec.name();
    let listen = &spec.listen_address;
    let config = format!(
        r#"
        [node]
        name = "{name}"
        listen = "{listen}"
        advertise = "{name}:7000"

        [tls]
        certificate = "{name}.certificate"
        key = "{name}.key"
        ca = "{name}.authority"
        "#
    );

    let shared = fs::read_to_string(CONFIG_FILE)?;
    let mut builder = Cluster::builder().toml(&shared).toml(&config);
    if !shared.contains(ETCD_KEY) {
        let voters = spec.node_names().map(|voter| {
            let address = format!("{voter}:7000");
            (voter, address)
        });
        builder = builder.voters(voters).data_dir(name);
    }

    // To inject network faults, each node's address is mapped to a link that can be blocked.
    let links = spec.address_map();
    Ok(builder.configure_node(|node| node.map_address(links)))
}

/// Serves the cluster's routes, its dashboard and Prometheus `/metrics` on a free port. Returns the
/// server's address.
async fn serve_http(cluster: &Cluster) -> Result<String, Box<dyn Error>> {
    let routes = cluster
        .routes()
        .nest("/admin", cluster.dashboard())
        .merge(prometheus::install(cluster)?);

    let listener = TcpListener::bind((cluster.node().address().ip(), 0)).await?;
    let address = listener.local_addr()?.to_string();
    tokio::spawn(async move { axum::serve(listener, routes).await });

    Ok(address)
}
