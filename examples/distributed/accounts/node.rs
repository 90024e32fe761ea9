//! A node process: hosts some of the shards, deposits into all accounts and reports its status.

use std::cell::RefCell;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use greenroom::durable::store::ReplicatedEntityStore;
use greenroom::durable::{DurableConfig, DurableEntities, EntityRuntime};
use greenroom::replicated_log::{ReplicatedLog, StateMachine};
use greenroom::sharding::{MemberId, Sharding};
use greenroom_support::processes::{NodeSpec, RunningNode};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader, stdin};
use tokio::net::TcpListener;
use tokio::time::{interval, sleep};

use crate::ACCOUNTS;
use crate::account::{Account, AccountCalls as _};
use crate::http::routes;

/// The status that a node reports to the parent process.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct NodeStatus {
    /// The owner of each shard: the last character of the node's name, or `.` if there is none.
    pub owners: String,
    /// The lower of the voter counts of the two replicated logs.
    pub voters: usize,
    /// The highest deposit total that this node has observed for each account.
    pub deposited: Vec<u64>,
    /// The number of this node's deposits that were acknowledged.
    pub acknowledged: u64,
    /// Whether a deposit ever returned a total no higher than an earlier one, which means that an
    /// acknowledged deposit was lost.
    pub has_lost_deposit: bool,
    /// The address of the node's HTTP API.
    pub http_address: String,
}

pub async fn run(node_args: &NodeSpec) -> Result<(), Box<dyn Error>> {
    let runtime = RunningNode::start(node_args).await?;
    // The first node bootstraps the logs, and each later node joins the earlier ones. If the first
    // node can lose its disk, it should also list the other nodes once they have joined.
    let members = || {
        let earlier_nodes = node_args
            .node_names()
            .take_while(|name| *name != node_args.name());
        earlier_nodes.chain([node_args.name()])
    };
    let shard_log = runtime.open_log(members(), "shards").await?;
    let event_log = runtime.open_log(members(), "events").await?;

    let sharding = Sharding::builder(&runtime.node, "bank").coordinator_log(&shard_log);
    let sharding = sharding.start(&runtime.system).await?;
    let store = Arc::new(ReplicatedEntityStore::new(&event_log));
    let entities = EntityRuntime::new(&runtime.system, &sharding, store);
    let accounts = entities.start(DurableConfig::default(), |_| Account);
    let accounts = accounts.await?;
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let http_address = listener.local_addr()?.to_string();
    let server = axum::serve(listener, routes(accounts.clone()));

    let status = RefCell::new(NodeStatus {
        deposited: vec![0; ACCOUNTS],
        http_address,
        ..NodeStatus::default()
    });
    // A line on stdin stops the load. EOF means that the parent has exited, and stops the node.
    let (mut input, mut line) = (BufReader::new(stdin()), String::new());
    let clients = async {
        let clients = join_all((0..ACCOUNTS).map(|number| run_client(&accounts, number, &status)));
        tokio::select! {
            biased;
            read = input.read_line(&mut line) => drop(read?),
            _ = clients => {}
        }
        input.read_to_end(&mut Vec::new()).await
    };
    let min_voters = async || {
        Ok(voter_count(&shard_log)
            .await?
            .min(voter_count(&event_log).await?))
    };
    tokio::select! {
        biased;
        result = clients => drop(result?),
        reported = report_status(&sharding, &status, min_voters) => reported?,
        result = server.into_future() => result?,
    }
    Ok(())
}

/// Returns the number of voters in `log`, or 0 during a membership change.
async fn voter_count<A: StateMachine>(log: &ReplicatedLog<A>) -> Result<usize, Box<dyn Error>> {
    let raft = log.raft_handle().ok_or("the log has no Raft handle")?;
    let members = raft.status().await?.members;
    let voters = members.members().filter(|(_, kind)| kind.is_voting());
    // In joint consensus, a quorum of the old configuration is still required.
    Ok(if members.is_joint() {
        0
    } else {
        voters.count()
    })
}

/// Prints the node's status as a line of JSON every 50 ms.
async fn report_status(
    sharding: &Sharding,
    status: &RefCell<NodeStatus>,
    voters: impl AsyncFn() -> Result<usize, Box<dyn Error>>,
) -> Result<(), Box<dyn Error>> {
    let mut ticks = interval(Duration::from_millis(50));
    loop {
        ticks.tick().await;
        let owners = sharding.owners("accounts").into_iter();
        let node_digit = |owner: MemberId| owner.name().chars().last();
        let owners = owners.map(|owner| owner.and_then(node_digit).unwrap_or('.'));
        let voters = voters().await?;
        let status = &mut *status.borrow_mut();
        (status.owners, status.voters) = (owners.collect(), voters);
        println!("{}", serde_json::to_string(status)?);
    }
}

/// Deposits one cent at a time into the account `number` and counts the acknowledgments. Transfers
/// every second cent to the next account.
async fn run_client(
    accounts: &DurableEntities<Account>,
    number: usize,
    status: &RefCell<NodeStatus>,
) {
    let account = accounts.get(&number.to_string());
    let next = ((number + 1) % ACCOUNTS).to_string();
    for iteration in 0_u64.. {
        let deposit = account.deposit(1).timeout(Duration::from_secs(1));
        if let Ok(balance) = deposit.await {
            let status = &mut *status.borrow_mut();
            status.acknowledged += 1;
            status.has_lost_deposit |= balance.deposited <= status.deposited[number];
            status.deposited[number] = status.deposited[number].max(balance.deposited);
        }
        if iteration.is_multiple_of(2) {
            let transfer = account.transfer(next.clone(), 1);
            // The total balance is the same whether or not the transfer was applied.
            let _ = transfer.timeout(Duration::from_secs(1)).await;
        }
        sleep(Duration::from_millis(20)).await;
    }
}
