//! One of the nodes: has its share of the accounts, deposits on all of them, and prints how it
//! goes.

use std::cell::RefCell;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use greenroom::Entities;
use greenroom_protocols::event_sourcing::{Journaled, OutboxRelay, ReplicatedEventStore};
use greenroom_protocols::replicated_log::{ReplicatedLog, StateMachine};
use greenroom_protocols::sharding::{MemberId, Sharding};
use greenroom_support::processes::{NodeSpec, RunningNode};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader, stdin};
use tokio::net::TcpListener;
use tokio::time::{interval, sleep};

use crate::ACCOUNTS;
use crate::account::{Account, AccountCalls as _, AccountMsg};
use crate::http::routes;

/// What a node knows.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct NodeStatus {
    /// Who has which shard: the last letter of the node's name, or a dot.
    pub owners: String,
    /// How many vote in each log.
    pub voters: usize,
    /// The most that this node was told to have been paid into each account.
    pub deposited: Vec<u64>,
    /// How many of its deposits were acknowledged.
    pub acknowledged: u64,
    /// Whether a later one was told to have come before them.
    pub has_lost_deposit: bool,
    /// Where it takes requests.
    pub http_address: String,
}

pub async fn run(node_args: &NodeSpec) -> Result<(), Box<dyn Error>> {
    let runtime = RunningNode::start(node_args).await?;
    // The first one begins the logs, and each of the others joins those before it. A service whose
    // first node can lose its disk has it name the others too, once they are there.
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
    let store = Arc::new(ReplicatedEventStore::new(&event_log, "accounts"));
    let entity_store = Arc::clone(&store);
    let accounts = sharding.entities("accounts", move |name: &String, lease| Account {
        balance: Journaled::new(&entity_store, name, lease),
    });
    let accounts = accounts.await?;
    let relay = OutboxRelay::new(&store, &accounts, AccountMsg::Receive).sharding(&sharding);
    relay.start(&runtime.system, "post").await?;
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let http_address = listener.local_addr()?.to_string();
    let server = axum::serve(listener, routes(accounts.clone()));

    let status = RefCell::new(NodeStatus {
        deposited: vec![0; ACCOUNTS],
        http_address,
        ..NodeStatus::default()
    });
    // It rests once it reads a line, and ends with who has started it.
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

/// How many can't be fewer than half before a log stands still.
async fn voter_count<A: StateMachine>(log: &ReplicatedLog<A>) -> Result<usize, Box<dyn Error>> {
    let raft = log.raft_handle().ok_or("the log has another engine")?;
    let members = raft.status().await?.members;
    let voters = members.members().filter(|(_, kind)| kind.is_voting());
    // While they change, the old ones have to be enough as well.
    Ok(if members.is_joint() {
        0
    } else {
        voters.count()
    })
}

/// Prints what the node knows, again and again.
async fn report_status(
    sharding: &Sharding,
    status: &RefCell<NodeStatus>,
    voters: impl AsyncFn() -> Result<usize, Box<dyn Error>>,
) -> Result<(), Box<dyn Error>> {
    let mut ticks = interval(Duration::from_millis(50));
    loop {
        ticks.tick().await;
        let owners = sharding.owners().into_iter();
        let node_digit = |owner: MemberId| owner.name().chars().last();
        let owners = owners.map(|owner| owner.and_then(node_digit).unwrap_or('.'));
        let voters = voters().await?;
        let status = &mut *status.borrow_mut();
        (status.owners, status.voters) = (owners.collect(), voters);
        println!("{}", serde_json::to_string(status)?);
    }
}

/// Deposits again and again, counts what was acknowledged, and sends each second cent to the next
/// account.
async fn run_client(
    accounts: &Entities<String, AccountMsg>,
    number: usize,
    status: &RefCell<NodeStatus>,
) {
    let next = ((number + 1) % ACCOUNTS).to_string();
    for iteration in 0_u64.. {
        let Ok(account) = accounts.get(&number.to_string()) else {
            return;
        };
        let deposit = account.deposit(1).timeout(Duration::from_secs(1));
        if let Ok(balance) = deposit.await {
            let status = &mut *status.borrow_mut();
            status.acknowledged += 1;
            status.has_lost_deposit |= balance.deposited <= status.deposited[number];
            status.deposited[number] = status.deposited[number].max(balance.deposited);
        }
        if iteration.is_multiple_of(2) {
            let transfer = account.transfer(next.clone(), 1);
            // Whether it was sent or not: no cent is lost by it.
            let _ = transfer.timeout(Duration::from_secs(1)).await;
        }
        sleep(Duration::from_millis(20)).await;
    }
}
