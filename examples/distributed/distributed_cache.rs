//! A distributed cache of prices on three processes, in front of a slow database.
//!
//! ```sh
//! cargo run -p greenroom-examples --example distributed_cache
//! ```
//!
//! The database is a file that all processes read, and each query is appended to another file, so
//! the parent process can count the loads. The example checks that many callers share one load,
//! that an invalidation reaches all nodes, that a partitioned node serves the old price until the
//! partition heals, and that a replica takes over from a killed primary.

use std::error::Error;
use std::fs::{self, File};
use std::io::Write;
use std::time::Duration;

use futures::future::try_join_all;
use greenroom::Failure;
use greenroom::cache::{CacheError, DistributedCacheConfig};
use greenroom::cluster::Statistics;
use greenroom_launcher::{NodeSpec, ProcessCluster, serve_requests};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

type Result<T> = std::result::Result<T, Box<dyn Error>>;
type Nodes = ProcessCluster<Response>;

const NODES: usize = 3;
const CALLERS: usize = 50;
const PRODUCT: &str = "coffee";
const QUERY_LOG: &str = "queries";

#[derive(Serialize, Deserialize)]
enum Request {
    /// Gets the price with many concurrent callers.
    Get,
    Invalidate,
    /// Lists the owners of the product, if the node knows all hosts.
    Owners,
    /// Counts the values that the node stores.
    Entries,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Response {
    /// The prices that the callers received, without repetitions.
    Prices(Vec<u32>),
    Invalidated {
        unconfirmed: Vec<String>,
    },
    Owners(Option<Vec<String>>),
    Entries(u64),
}

/// The loader: a query that takes 100 ms.
async fn select_price(product: String) -> std::result::Result<u32, Failure> {
    let mut log = File::options().append(true).create(true).open(QUERY_LOG)?;
    log.write_all(b".")?;

    let price = fs::read_to_string(product)?.parse()?;
    sleep(Duration::from_millis(100)).await;
    Ok(price)
}

async fn run_node(spec: &NodeSpec) -> Result<()> {
    let cluster = greenroom_launcher::start_node(spec).await?;

    // No price expires during the example, so every new price is the result of an invalidation.
    let config = DistributedCacheConfig::default()
        .ttl(Duration::from_secs(3_600))
        .load_timeout(Duration::from_secs(1));
    let prices = cluster.cache("prices", config, select_price).await?;

    let product = PRODUCT.to_owned();
    serve_requests(async |request| {
        Ok(match request {
            Request::Get => {
                let mut found = try_join_all((0..CALLERS).map(|_| prices.get(&product))).await?;
                found.dedup();
                Response::Prices(found)
            }
            Request::Invalidate => {
                let unconfirmed = match prices.invalidate(&product).await {
                    Ok(()) => Vec::new(),
                    Err(CacheError::Unconfirmed(hosts)) => hosts,
                    Err(error) => return Err(error.into()),
                };
                Response::Invalidated { unconfirmed }
            }
            Request::Entries => {
                let samples = prices.samples().await.unwrap_or_default();
                let entries = samples
                    .iter()
                    .find(|sample| sample.name == "greenroom_cache_entries");
                Response::Entries(entries.ok_or("the cache has stopped")?.value)
            }
            Request::Owners => {
                let knows_all = prices.hosts().len() == NODES;
                Response::Owners(knows_all.then(|| prices.owners(&product)))
            }
        })
    })
    .await
}

#[tokio::main]
async fn main() -> Result<()> {
    if let Some(spec) = NodeSpec::from_env() {
        return run_node(&spec).await;
    }

    let mut nodes = Nodes::start(NODES).await?;
    check(&mut nodes).await
}

async fn check(nodes: &mut Nodes) -> Result<()> {
    let row = nodes.data_dir.join(PRODUCT);
    let log = nodes.data_dir.join(QUERY_LOG);

    // Each query appends one byte to the log.
    let loads = || fs::read(&log).map(|queries| queries.len());

    fs::write(&row, "250")?;
    let [primary, replica] = wait_for_owners(nodes).await?;
    let other = (0..NODES)
        .find(|&node| node != primary && node != replica)
        .ok_or("every node is an owner")?;
    let primary_name = nodes.nodes()[primary].name.clone();
    let replica_name = nodes.nodes()[replica].name.clone();
    println!("{primary_name} is the primary for {PRODUCT}, and {replica_name} has the replica");

    get_everywhere(nodes, 250).await?;
    assert_eq!(loads()?, 1);
    println!(
        "{} callers on {NODES} nodes shared one load",
        NODES * CALLERS
    );

    // The nodes keep returning the cached price until it is invalidated.
    fs::write(&row, "199")?;
    get_everywhere(nodes, 250).await?;

    let unconfirmed = Vec::new();
    let response = nodes.call(other, &Request::Invalidate).await?;
    assert_eq!(response, Response::Invalidated { unconfirmed });

    get_everywhere(nodes, 199).await?;
    assert_eq!(loads()?, 2);
    println!("after an invalidation, all nodes returned the new price");

    nodes.set_isolated(primary, true);
    fs::write(&row, "300")?;
    let unconfirmed = vec![primary_name.clone()];
    let response = nodes.call(other, &Request::Invalidate).await?;
    assert_eq!(response, Response::Invalidated { unconfirmed });

    let stale = nodes.call(primary, &Request::Get).await?;
    assert_eq!(stale, Response::Prices(vec![199]));
    println!("{primary_name} was isolated, missed an invalidation and returned the old price");

    nodes.set_isolated(primary, false);
    wait_for(nodes, primary, &Request::Get, |response| {
        (response == Response::Prices(vec![300])).then_some(())
    })
    .await?;
    println!("the partition healed, and the invalidation reached {primary_name}");

    wait_for_owners(nodes).await?;
    replicate(nodes, primary, replica).await?;
    let loads_before = loads()?;

    nodes.kill(primary).await?;
    let response = nodes.call(other, &Request::Get).await?;
    assert_eq!(response, Response::Prices(vec![300]));
    assert_eq!(loads()?, loads_before);

    println!("{primary_name} was killed");
    println!("{replica_name} served the value from its replica, without a load");
    Ok(())
}

/// Reloads the price until the replica has it. A load skips an owner that is slow or unreachable.
async fn replicate(nodes: &mut Nodes, primary: usize, replica: usize) -> Result<()> {
    for _ in 0..20 {
        nodes.call(primary, &Request::Invalidate).await?;
        get_everywhere(nodes, 300).await?;
        if nodes.call(replica, &Request::Entries).await? == Response::Entries(1) {
            return Ok(());
        }
    }

    Err("the price was not replicated".into())
}

async fn get_everywhere(nodes: &mut Nodes, expected: u32) -> Result<()> {
    for node in 0..NODES {
        nodes.send_request(node, &Request::Get).await?;
    }

    for node in 0..NODES {
        let response = nodes.response(node).await?;
        assert_eq!(response, Response::Prices(vec![expected]));
    }

    Ok(())
}

/// Waits until all nodes know each other, and returns the indexes of the owners.
async fn wait_for_owners(nodes: &mut Nodes) -> Result<[usize; 2]> {
    let mut owners = Vec::new();
    for node in 0..NODES {
        owners = wait_for(nodes, node, &Request::Owners, |response| match response {
            Response::Owners(owners) => owners,
            _ => None,
        })
        .await?;
    }

    let index = |name: &String| nodes.nodes().iter().position(|node| node.name == *name);
    let indexes: Vec<_> = owners.iter().filter_map(index).collect();
    Ok(indexes.as_slice().try_into()?)
}

/// Repeats `request` until `accept` returns a value for the response.
async fn wait_for<T>(
    nodes: &mut Nodes,
    node: usize,
    request: &Request,
    accept: impl Fn(Response) -> Option<T>,
) -> Result<T> {
    let deadline = Instant::now() + Duration::from_secs(60);
    while Instant::now() < deadline {
        if let Some(value) = accept(nodes.call(node, request).await?) {
            return Ok(value);
        }
        sleep(Duration::from_millis(50)).await;
    }

    Err("the nodes did not converge within 60 s".into())
}
