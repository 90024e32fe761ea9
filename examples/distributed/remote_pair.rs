//! The account of the README, used from its own process and from another one, by the same code.
//!
//! The first process starts the second, which has the account. Both pay in; then the second is
//! killed, and the first notices.
//!
//! ```sh
//! cargo run --example remote_pair
//! ```
//!
//! It prints:
//!
//! ```text
//! bank-2 pays into its own account: 100
//! bank-1 pays into that of bank-2: 200
//! bank-2 was killed: the account is gone, as its node was lost
//! ```

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::time::Duration;

use greenroom::prelude::*;
use greenroom::remote::Node;

type BoxError = Box<dyn std::error::Error>;

#[derive(Default)]
struct Account(u64);

/// All that is said of other nodes is how they call the messages.
#[actor(remote = "bank/account@1")]
impl Account {
    #[message]
    fn deposit(&mut self, amount: u64) {
        self.0 += amount;
    }

    #[message]
    fn balance(&mut self) -> u64 {
        self.0
    }
}

/// Knows nothing of nodes.
async fn deposit_and_get_balance(account: &ActorRef<AccountMsg>) -> Result<u64, BoxError> {
    account.deposit(100).await?;
    Ok(account.balance().await?)
}

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    match std::env::args().nth(1).as_deref() {
        Some("--second") => run_child().await,
        _ => run_parent().await,
    }
}

async fn run_child() -> Result<(), BoxError> {
    let system = System::new("second");
    let account = system.spawn("account-7", Account::default).await?;
    println!(
        "bank-2 pays into its own account: {}",
        deposit_and_get_balance(&account).await?
    );
    let node = Node::builder("bank-2", "127.0.0.1:0")
        .start(&system)
        .await?;
    node.publish("account-7", &account);
    println!("{}", node.address());
    // Until the first one is gone, should it fail before it has killed this one.
    tokio::task::spawn_blocking(|| std::io::stdin().lines().next()).await?;
    Ok(())
}

async fn run_parent() -> Result<(), BoxError> {
    let mut child = Command::new(std::env::current_exe()?)
        .arg("--second")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()?;
    let mut lines = BufReader::new(child.stdout.take().ok_or("it has no output")?).lines();
    println!("{}", lines.next().ok_or("it says nothing")??);
    let address = lines.next().ok_or("it listens nowhere")??;

    let system = System::new("first");
    let node = Node::builder("bank-1", "127.0.0.1:0")
        .down_after(Duration::from_secs(1))
        .start(&system)
        .await?;
    let peer = node.connect(address).await?;
    let account = peer.lookup("account-7").await?;
    println!(
        "bank-1 pays into that of bank-2: {}",
        deposit_and_get_balance(&account).await?
    );

    child.kill()?;
    child.wait()?;
    let reason = account.terminated().await;
    println!("bank-2 was killed: the account is gone, as {reason}");
    system.shutdown().await?;
    Ok(())
}
