//! One of the nodes: has its share of the accounts, deposits on all of them, and prints how it
//! goes.

use std::cell::RefCell;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use greenroom::Entities;
use greenroom_protocols::entities::{Life, Shards};
use greenroom_protocols::events::{Journaled, Post, ReplicatedEvents};
use greenroom_protocols::log::{Application, Log};
use greenroom_support::processes::{Begun, Seat};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader, stdin};
use tokio::net::TcpListener;
use tokio::time::{interval, sleep};

use crate::ACCOUNTS;
use crate::account::{Account, AccountCalls as _, AccountMsg};
use crate::http::routes;

/// What a node knows.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Known {
    /// Who has which shard: the last letter of the node's name, or a dot.
    pub owners: String,
    /// How many vote in each log.
    pub voters: usize,
    /// The most that this node was told to have been paid into each account.
    pub deposited: Vec<u64>,
    /// How many of its deposits were acknowledged.
    pub acknowledged: u64,
    /// Whether a later one was told to have come before them.
    pub has_lost: bool,
    /// Where it takes requests.
    pub http: String,
}

pub async fn run(seat: &Seat) -> Result<(), Box<dyn Error>> {
    let begun = Begun::at(seat).await?;
    // The first one begins the logs, and each of the others joins those before it. A service whose
    // first node can lose its disk has it name the others too, once they are there.
    let members = || {
        let before = seat.all().take_while(|name| *name != seat.name());
        before.chain([seat.name()])
    };
    let table = begun.log(members(), "shards").await?;
    let events = begun.log(members(), "events").await?;

    let shards = Shards::of(&begun.node, "bank").log(&table);
    let shards = shards.start(&begun.system).await?;
    let store = Arc::new(ReplicatedEvents::new(&events, "accounts"));
    let own = Arc::clone(&store);
    let accounts = shards.entities("accounts", move |name: &String, seat| Account {
        balance: Journaled::new(&own, name, seat),
    });
    let accounts = accounts.await?;
    let post = Post::of(&store, &accounts, AccountMsg::Receive).shards(&shards);
    post.start(&begun.system, "post").await?;
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let http = listener.local_addr()?.to_string();
    let serving = axum::serve(listener, routes(accounts.clone()));

    let known = RefCell::new(Known {
        deposited: vec![0; ACCOUNTS],
        http,
        ..Known::default()
    });
    // It rests once it reads a line, and ends with who has started it.
    let (mut input, mut line) = (BufReader::new(stdin()), String::new());
    let clients = async {
        let clients = join_all((0..ACCOUNTS).map(|number| use_account(&accounts, number, &known)));
        tokio::select! {
            biased;
            read = input.read_line(&mut line) => drop(read?),
            _ = clients => {}
        }
        input.read_to_end(&mut Vec::new()).await
    };
    let logs = async || Ok(voters(&table).await?.min(voters(&events).await?));
    tokio::select! {
        biased;
        end = clients => drop(end?),
        failed = tell(&shards, &known, logs) => failed?,
        end = serving.into_future() => end?,
    }
    Ok(())
}

/// How many can't be fewer than half before a log stands still.
async fn voters<A: Application>(log: &Log<A>) -> Result<usize, Box<dyn Error>> {
    let raft = log.embedded().ok_or("the log has another engine")?;
    let members = raft.status().await?.members;
    let voters = members.members().filter(|(_, duty)| duty.votes());
    // While they change, the old ones have to be enough as well.
    Ok(if members.is_joint() {
        0
    } else {
        voters.count()
    })
}

/// Prints what the node knows, again and again.
async fn tell(
    shards: &Shards,
    known: &RefCell<Known>,
    voters: impl AsyncFn() -> Result<usize, Box<dyn Error>>,
) -> Result<(), Box<dyn Error>> {
    let mut ticks = interval(Duration::from_millis(50));
    loop {
        ticks.tick().await;
        let owners = shards.owners().into_iter();
        let letter = |owner: Life| owner.name().chars().last();
        let owners = owners.map(|owner| owner.and_then(letter).unwrap_or('.'));
        let voters = voters().await?;
        let known = &mut *known.borrow_mut();
        (known.owners, known.voters) = (owners.collect(), voters);
        println!("{}", serde_json::to_string(known)?);
    }
}

/// Deposits again and again, counts what was acknowledged, and sends each second cent to the next
/// account.
async fn use_account(
    accounts: &Entities<String, AccountMsg>,
    number: usize,
    known: &RefCell<Known>,
) {
    let next = ((number + 1) % ACCOUNTS).to_string();
    for nth in 0_u64.. {
        let Ok(account) = accounts.get(&number.to_string()) else {
            return;
        };
        let deposit = account.deposit(1).timeout(Duration::from_secs(1));
        if let Ok(balance) = deposit.await {
            let known = &mut *known.borrow_mut();
            known.acknowledged += 1;
            known.has_lost |= balance.deposited <= known.deposited[number];
            known.deposited[number] = known.deposited[number].max(balance.deposited);
        }
        if nth.is_multiple_of(2) {
            let transfer = account.transfer(next.clone(), 1);
            // Whether it was sent or not: no cent is lost by it.
            let _ = transfer.timeout(Duration::from_secs(1)).await;
        }
        sleep(Duration::from_millis(20)).await;
    }
}
