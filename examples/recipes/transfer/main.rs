//! A transfer between two accounts, whose money returns if the recipient refuses it.
//!
//! The entity is in `account.rs`. This file runs it on one node. Ann pays Bob, and then Cy, who has
//! no account.
//!
//! ```sh
//! cargo run -p greenroom-examples --example transfer
//! ```
//!
//! A copy needs `greenroom` with the feature `cluster`, `tokio` with `macros` and
//! `rt-multi-thread`, and `tempfile`.

mod account;

use std::error::Error;
use std::time::Duration;

use greenroom::prelude::*;
use tokio::time::{sleep, timeout};

use account::{Account, AccountCalls as _};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let data = tempfile::tempdir()?;
    let system = System::new("bank");
    let cluster = Cluster::builder()
        .data_dir(data.path())
        .start(&system)
        .await?;
    let accounts = cluster.durable(|_| Account).await?;

    let ann = accounts.get("ann");
    let bob = accounts.get("bob");
    ann.open(100).await?;
    bob.open(100).await?;

    // The reply to `pay` means that the payer has been debited. The deposit follows later.
    ann.pay("bob".to_owned(), 30).await??;
    wait_for_balance(&accounts, "bob", 130).await?;
    println!("ann has paid 30 cents to bob");

    ann.pay("cy".to_owned(), 50).await??;
    wait_for_balance(&accounts, "ann", 70).await?;
    println!("cy has no account, so 50 cents have returned to ann");

    Ok(system.shutdown().await?)
}

/// Waits until the account `name` has `cents`. Fails after 30 seconds.
async fn wait_for_balance(
    accounts: &DurableEntities<Account>,
    name: &str,
    cents: u64,
) -> Result<(), Box<dyn Error>> {
    let poll = async {
        while accounts.get(name).balance().await? != Some(cents) {
            sleep(Duration::from_millis(10)).await;
        }
        Ok(())
    };

    timeout(Duration::from_secs(30), poll).await?
}
