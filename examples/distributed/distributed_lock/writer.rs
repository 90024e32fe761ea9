//! A node process: runs a replica of the lock service and writes under the lock on request.

use std::error::Error;
use std::time::Duration;

use greenroom::lock::LockLease;
use greenroom::prelude::*;
use greenroom::remote::Node;
use greenroom_launcher::{NodeSpec, pause_self};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, BufReader, stdin};

use crate::store::StoreMsg;

/// The time after which the lock expires unless its holder renews it.
const LOCK_TTL: Duration = Duration::from_secs(2);

/// A request from the parent process to write `text` to the store.
#[derive(Serialize, Deserialize)]
pub struct WriteRequest {
    pub store_address: String,
    pub text: String,
    pub is_fenced: bool,
    /// Whether the node pauses itself with SIGSTOP just before the write.
    pub pause_before_write: bool,
}

pub async fn run(spec: &NodeSpec) -> Result<(), Box<dyn Error>> {
    let cluster = greenroom_launcher::start_node(spec).await?;
    let lock = cluster.lock("prices").await?;
    report("has started");

    let mut lines = BufReader::new(stdin()).lines();
    while let Some(line) = lines.next_line().await? {
        let request: WriteRequest = serde_json::from_str(&line)?;
        let store = lookup_store(cluster.node(), &request.store_address).await?;

        // Losing the lock during the write is expected in this example.
        let _ = lock
            .run(LOCK_TTL, async |lease| {
                write(&store, &request, &lease).await
            })
            .await;
    }

    Ok(())
}

async fn lookup_store(node: &Node, address: &str) -> Result<ActorRef<StoreMsg>, Box<dyn Error>> {
    let peer = node.connect(address).await?;
    Ok(peer.lookup("store").await?)
}

async fn write(
    store: &ActorRef<StoreMsg>,
    request: &WriteRequest,
    lease: &LockLease,
) -> Result<(), SendError<StoreMsg>> {
    // The node is known to hold the lock at this instant, but not afterward.
    let Some(fenced) = lease.fence(request.text.clone()) else {
        return Ok(());
    };

    if request.pause_before_write {
        report("acquires the lock and pauses");
        pause_self().expect("send SIGSTOP to this process");
        report(&format!("resumes and writes {:?}", request.text));
    } else {
        report(&format!("acquires the lock and writes {:?}", request.text));
    }

    let message = if request.is_fenced {
        StoreMsg::WriteFenced(fenced)
    } else {
        StoreMsg::Write(request.text.clone())
    };
    store.tell(message).await
}

fn report(message: &str) {
    println!("{}", serde_json::json!(message));
}
