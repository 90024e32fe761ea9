//! A shopping cart that both sides of a network partition keep changing, and that converges when
//! the partition heals.
//!
//! ```sh
//! cargo run --release -p greenroom-examples --example shopping_cart
//! ```
//!
//! Three processes replicate the cart as an observed-remove map from products to multi-value
//! registers of quantities. While one node is cut off, a phone uses that node and a laptop another.
//! Afterward the cart has the additions of both, a removed product stays removed, and a quantity
//! that both have set shows both values until the customer picks one.

use std::collections::BTreeMap;
use std::error::Error;
use std::time::Duration;

use greenroom::crdt::{
    CrdtConsistency, MapOp, MvRegister, OrMap, Replicator, ReplicatorConfig, ReplicatorError,
};
use greenroom_launcher::{NodeSpec, ProcessCluster, serve_requests};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

type Cart = OrMap<String, MvRegister<u32>>;

/// The quantities of each product, or `None` if a request did not reach its quorum in time.
type Contents = Option<BTreeMap<String, Vec<u32>>>;

#[derive(Serialize, Deserialize)]
enum Request {
    /// Sets a quantity on this node alone. 0 removes the product.
    Set(String, u32),
    ReadLocal,
    ReadMajority,
}

const LAPTOP: usize = 0;
const PHONE: usize = 2;

/// The time limit for the nodes to converge, generous enough for a loaded machine.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    if let Some(spec) = NodeSpec::from_env() {
        return run_node(&spec).await;
    }

    run_parent().await
}

async fn run_node(spec: &NodeSpec) -> Result<(), Box<dyn Error>> {
    let cluster = greenroom_launcher::start_node(spec).await?;
    let config = ReplicatorConfig::durable().request_timeout(Duration::from_secs(1));
    let carts: Replicator<String, Cart> = cluster.replicator("carts", config).await?;
    serve_requests(async |request| Ok(handle(&carts, request).await?)).await
}

async fn handle(
    carts: &Replicator<String, Cart>,
    request: Request,
) -> Result<Contents, ReplicatorError> {
    let customer = "ann".to_owned();
    let consistency = match request {
        Request::Set(product, quantity) => {
            let op = match quantity {
                0 => MapOp::Remove(product),
                _ => MapOp::Update(product, quantity),
            };

            let updated = carts
                .update(customer.clone(), op, CrdtConsistency::Local)
                .await;
            match updated {
                // After a timeout the update is applied, but may not be on the disk yet.
                Ok(()) | Err(ReplicatorError::Timeout { .. }) => CrdtConsistency::Local,
                Err(error) => return Err(error),
            }
        }
        Request::ReadLocal => CrdtConsistency::Local,
        Request::ReadMajority => CrdtConsistency::Majority,
    };

    let cart = match carts.get(customer, consistency).await {
        Ok(cart) => cart,
        Err(ReplicatorError::Timeout { .. }) => return Ok(None),
        Err(error) => return Err(error),
    };

    let products = cart
        .iter()
        .map(|(product, quantity)| (product.clone(), quantity.values().copied().collect()));
    Ok(Some(products.collect()))
}

async fn run_parent() -> Result<(), Box<dyn Error>> {
    let mut nodes = ProcessCluster::start(3).await?;

    set(&mut nodes, LAPTOP, &[("bread", 1), ("milk", 1)]).await?;
    let initial = r#"{"bread": [1], "milk": [1]}"#;
    expect(&mut nodes, &[0, 1, 2], Request::ReadLocal, initial).await?;
    println!("all nodes have {initial}");

    nodes.set_isolated(PHONE, true);
    println!("the phone's node is cut off");
    set(&mut nodes, LAPTOP, &[("bread", 0), ("milk", 2), ("tea", 1)]).await?;
    set(&mut nodes, PHONE, &[("eggs", 6), ("milk", 3)]).await?;

    let laptop = r#"{"milk": [2], "tea": [1]}"#;
    expect(&mut nodes, &[0, 1], Request::ReadMajority, laptop).await?;
    println!("  the laptop sees {laptop}");

    let phone = r#"{"bread": [1], "eggs": [6], "milk": [3]}"#;
    expect(&mut nodes, &[PHONE], Request::ReadLocal, phone).await?;
    println!("  the phone sees {phone}");

    if nodes.call(PHONE, &Request::ReadMajority).await?.is_some() {
        return Err("a majority read succeeded on the minority side".into());
    }
    println!("  a majority read on the phone's node times out");

    nodes.set_isolated(PHONE, false);
    let merged = r#"{"eggs": [6], "milk": [2, 3], "tea": [1]}"#;
    expect(&mut nodes, &[0, 1, 2], Request::ReadLocal, merged).await?;
    println!("the partition heals, and all nodes have {merged}");

    set(&mut nodes, PHONE, &[("milk", 3)]).await?;
    let resolved = r#"{"eggs": [6], "milk": [3], "tea": [1]}"#;
    expect(&mut nodes, &[0, 1, 2], Request::ReadLocal, resolved).await?;
    println!("the customer picks a quantity, and all nodes have {resolved}");

    println!("no addition was lost, and the removed product stayed removed");
    Ok(())
}

async fn set(
    nodes: &mut ProcessCluster<Contents>,
    node: usize,
    quantities: &[(&str, u32)],
) -> Result<(), Box<dyn Error>> {
    for &(product, quantity) in quantities {
        let request = Request::Set(product.to_owned(), quantity);
        nodes.call(node, &request).await?;
    }
    Ok(())
}

/// Repeats `read` on each of `readers` until it returns the cart `expected`, which is JSON.
async fn expect(
    nodes: &mut ProcessCluster<Contents>,
    readers: &[usize],
    read: Request,
    expected: &str,
) -> Result<(), Box<dyn Error>> {
    let expected: Contents = serde_json::from_str(expected)?;
    let deadline = Instant::now() + WAIT_TIMEOUT;
    for &node in readers {
        loop {
            let cart = nodes.call(node, &read).await?;
            if cart == expected {
                break;
            }

            if Instant::now() > deadline {
                return Err(format!("node {node} has {cart:?}, expected {expected:?}").into());
            }

            sleep(Duration::from_millis(50)).await;
        }
    }

    Ok(())
}
