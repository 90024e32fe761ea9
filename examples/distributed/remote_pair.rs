//! Location transparency: the same code calls an account actor locally and from another process.
//!
//! The parent process starts a child that hosts the account, and both make a deposit. The parent
//! then kills the child and observes that the account has terminated.
//!
//! ```sh
//! cargo run -p greenroom-examples --example remote_pair
//! ```
//!
//! Output:
//!
//! ```text
//! bank-2 deposits into its local account: 100
//! bank-1 deposits into the remote account: 200
//! bank-2 was killed, and the account terminated: its node was lost
//! ```
//!
//! A copy needs `greenroom` with the feature `remote`, and `tokio` with `macros` and
//! `rt-multi-thread`.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::time::Duration;

use greenroom::prelude::*;
use greenroom::remote::Node;

type BoxError = Box<dyn std::error::Error>;

#[derive(Default)]
struct Account {
    balance: u64,
}

/// Remoting needs only one addition: the name and version that identify the message type.
#[actor(remote = "bank/account@1")]
impl Account {
    #[message]
    fn deposit(&mut self, amount: u64) {
        self.balance += amount;
    }

    #[message]
    fn balance(&mut self) -> u64 {
        self.balance
    }
}

/// Deposits 100 and returns the balance. This works for local and remote references alike.
async fn deposit_and_get_balance(account: &ActorRef<AccountMsg>) -> Result<u64, BoxError> {
    account.deposit(100).await?;
    Ok(account.balance().await?)
}

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    if std::env::args().nth(1).as_deref() == Some("--child") {
        return run_child().await;
    }

    run_parent().await
}

async fn run_child() -> Result<(), BoxError> {
    let system = System::new("child");
    let account = system.spawn("account-7", Account::default).await?;
    let balance = deposit_and_get_balance(&account).await?;
    println!("bank-2 deposits into its local account: {balance}");

    let node = Node::builder("bank-2", "127.0.0.1:0")
        .start(&system)
        .await?;
    node.publish("account-7", &account);
    println!("{}", node.address());

    // Exit on EOF, in case the parent fails before it kills this process.
    tokio::task::spawn_blocking(|| std::io::stdin().lines().next()).await?;
    Ok(())
}

async fn run_parent() -> Result<(), BoxError> {
    let mut child = Command::new(std::env::current_exe()?)
        .arg("--child")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()?;

    let child_stdout = child.stdout.take().ok_or("stdout is not piped")?;
    let mut lines = BufReader::new(child_stdout).lines();
    let deposit_report = lines.next().ok_or("the child printed nothing")??;
    println!("{deposit_report}");
    let address = lines.next().ok_or("the child printed no address")??;

    let system = System::new("parent");
    let node = Node::builder("bank-1", "127.0.0.1:0")
        .down_after(Duration::from_secs(1))
        .start(&system)
        .await?;

    let peer = node.connect(address).await?;
    let account = peer.lookup("account-7").await?;
    let balance = deposit_and_get_balance(&account).await?;
    println!("bank-1 deposits into the remote account: {balance}");

    child.kill()?;
    child.wait()?;
    let reason = account.terminated().await;
    println!("bank-2 was killed, and the account terminated: {reason}");

    system.shutdown().await?;
    Ok(())
}
