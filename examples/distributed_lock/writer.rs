//! One of the nodes: keeps the lock with the others, and writes under it when it is told to.

use std::error::Error;
use std::time::Duration;

use greenroom::prelude::*;
use greenroom::remote::Node;
use greenroom_protocols::lock::{self, Held, Locks};
use greenroom_protocols::log::Sessions;
use greenroom_support::processes::{Seat, replica, stand_still};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, BufReader, stdin};

use crate::store::StoreMsg;

/// After so long another one gets the lock, if the holder says nothing.
const TIME: Duration = Duration::from_secs(2);

/// What a node is to write, and where.
#[derive(Serialize, Deserialize)]
pub struct Order {
    pub store: String,
    pub text: String,
    pub is_fenced: bool,
    /// Whether it is stopped just before it writes.
    pub stands_still: bool,
}

pub async fn run(seat: &Seat) -> Result<(), Box<dyn Error>> {
    let (_system, node, locks) = replica::<Sessions<Locks>>(seat).await?;
    let mut lines = BufReader::new(stdin()).lines();
    while let Some(line) = lines.next_line().await? {
        let order: Order = serde_json::from_str(&line)?;
        let store = find(&node, &order.store).await?;
        let write = async |held| write(&store, &order, &held).await;
        // That the lock is lost meanwhile is the point of it all.
        let _ = lock::hold(&locks, "prices", TIME, write).await;
    }
    Ok(())
}

async fn find(node: &Node, address: &str) -> Result<ActorRef<StoreMsg>, Box<dyn Error>> {
    Ok(node.connect(address).await?.lookup("store").await?)
}

async fn write(
    store: &ActorRef<StoreMsg>,
    order: &Order,
    held: &Held,
) -> Result<(), SendError<StoreMsg>> {
    // This is the moment in which it is sure to have the lock.
    let Some(fenced) = held.fence(order.text.clone()) else {
        return Ok(());
    };
    if order.stands_still {
        say("has the lock, and stands still");
        stand_still().expect("it can be stopped");
        say(&format!("wakes up, and writes {:?}", order.text));
    } else {
        say(&format!("has the lock, and writes {:?}", order.text));
    }
    store
        .tell(match order.is_fenced {
            true => StoreMsg::WriteFenced(fenced),
            false => StoreMsg::Write(order.text.clone()),
        })
        .await
}

fn say(what: &str) {
    println!("{}", serde_json::json!(what));
}
