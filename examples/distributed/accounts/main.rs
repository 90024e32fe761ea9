//! Durable accounts sharded across three nodes. A transfer is a message between two accounts, which
//! takes effect exactly once, although a node stops and its accounts move to the others.
//!
//! ```sh
//! cargo run --release -p greenroom-examples --example accounts
//! ```
//!
//! A copy needs `greenroom` with the feature `cluster`, `tokio` with `macros` and
//! `rt-multi-thread`, `futures`, `serde` with `derive`, and `tempfile`.

mod account;

use std::error::Error;
use std::io;
use std::net::TcpListener;
use std::time::Duration;

use futures::future::try_join_all;
use greenroom::prelude::*;
use tokio::time::{sleep, timeout};

use crate::account::{Account, AccountCalls as _};

const NODES: [&str; 3] = ["node-1", "node-2", "node-3"];
const ACCOUNTS: u64 = 12;
const INITIAL_CENTS: u64 = 100;

/// The time limit for each step, generous enough for a loaded machine.
const TIMEOUT: Duration = Duration::from_secs(60);

type Accounts = DurableEntities<Account>;

/// Makes each account transfer `cents` to the next one.
async fn pass_on(accounts: &Accounts, cents: u64) -> Result<(), Box<dyn Error>> {
    for number in 0..ACCOUNTS {
        let account = accounts.get(&number.to_string());
        let next = ((number + 1) % ACCOUNTS).to_string();
        account.transfer(next, cents).timeout(TIMEOUT).await??;
    }

    println!("each account has sent {cents} cents to the next");
    Ok(())
}

/// Waits until each account has received as much as it has sent. Until then, some of the money is
/// in neither balance.
async fn wait_for_transfers(accounts: &Accounts) -> Result<(), Box<dyn Error>> {
    for number in 0..ACCOUNTS {
        let account = accounts.get(&number.to_string());
        while account.balance().timeout(TIMEOUT).await?.cents != INITIAL_CENTS {
            sleep(Duration::from_millis(50)).await;
        }
    }

    Ok(())
}

/// Returns a free loopback address for each node. A real cluster has fixed addresses.
fn free_addresses(names: [&str; 3]) -> io::Result<Vec<(&str, String)>> {
    // The listeners stay open until the end, so that no port is chosen twice.
    let mut listeners = Vec::new();
    let mut addresses = Vec::new();
    for name in names {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        addresses.push((name, listener.local_addr()?.to_string()));
        listeners.push(listener);
    }

    Ok(addresses)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let directory = tempfile::tempdir()?;
    let voters = free_addresses(NODES)?;

    let mut nodes = Vec::new();
    for name in NODES {
        let node = Cluster::builder()
            .node_name(name)
            .voters(voters.clone())
            .data_dir(directory.path().join(name))
            .start(&System::new("bank"))
            .await?;
        nodes.push(node);
    }

    // The first start waits for all voters.
    let starts = nodes
        .iter()
        .map(|node| node.durable::<Account>(|_| Account));
    let handles = try_join_all(starts).await?;

    // Any node reaches every account.
    let accounts = &handles[0];
    for number in 0..ACCOUNTS {
        let account = accounts.get(&number.to_string());
        account.deposit(INITIAL_CENTS).timeout(TIMEOUT).await?;
    }

    pass_on(accounts, 30).await?;

    println!("{} stops, and its accounts move", NODES[2]);
    nodes[2].system().shutdown().await?;

    pass_on(accounts, 50).await?;
    timeout(TIMEOUT, wait_for_transfers(accounts)).await??;
    println!("all transfers delivered: each account has {INITIAL_CENTS} cents again");

    try_join_all(nodes[..2].iter().map(|node| node.system().shutdown())).await?;
    Ok(())
}
