//! One of the nodes: keeps the lock with the others, and writes under it when it is told to.

use std::error::Error;
use std::time::Duration;

use greenroom::prelude::*;
use greenroom::remote::Node;
use greenroom_protocols::lock::{self, LockLease, Locks};
use greenroom_protocols::replicated_log::Sessions;
use greenroom_support::processes::{NodeSpec, pause_self, start_replica};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, BufReader, stdin};

use crate::store::StoreMsg;

/// After so long another one gets the lock, if the holder says nothing.
const LOCK_TTL: Duration = Duration::from_secs(2);

/// What a node is to write, and where.
#[derive(Serialize, Deserialize)]
pub struct WriteRequest {
    pub store_address: String,
    pub text: String,
    pub is_fenced: bool,
    /// Whether it is stopped just before it writes.
    pub pause_before_write: bool,
}

pub async fn run(node_args: &NodeSpec) -> Result<(), Box<dyn Error>> {
    let (_system, node, locks) = start_replica::<Sessions<Locks>>(node_args).await?;
    let mut lines = BufReader::new(stdin()).lines();
    while let Some(line) = lines.next_line().await? {
        let request: WriteRequest = serde_json::from_str(&line)?;
        let store = lookup_store(&node, &request.store_address).await?;
        let write = async |lease| write(&store, &request, &lease).await;
        // That the lock is lost meanwhile is the point of it all.
        let _ = lock::with_lock(&locks, "prices", LOCK_TTL, write).await;
    }
    Ok(())
}

async fn lookup_store(node: &Node, address: &str) -> Result<ActorRef<StoreMsg>, Box<dyn Error>> {
    Ok(node.connect(address).await?.lookup("store").await?)
}

async fn write(
    store: &ActorRef<StoreMsg>,
    request: &WriteRequest,
    lease: &LockLease,
) -> Result<(), SendError<StoreMsg>> {
    // This is the moment in which it is sure to have the lock.
    let Some(fenced) = lease.fence(request.text.clone()) else {
        return Ok(());
    };
    if request.pause_before_write {
        report("has the lock, and stands still");
        pause_self().expect("it can be stopped");
        report(&format!("wakes up, and writes {:?}", request.text));
    } else {
        report(&format!("has the lock, and writes {:?}", request.text));
    }
    store
        .tell(match request.is_fenced {
            true => StoreMsg::WriteFenced(fenced),
            false => StoreMsg::Write(request.text.clone()),
        })
        .await
}

fn report(message: &str) {
    println!("{}", serde_json::json!(message));
}
