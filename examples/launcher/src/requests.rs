//! Requests from the parent process to a node, as JSON lines on stdin and stdout. They bypass the
//! network, so they also reach a partitioned node.

use std::error::Error;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncBufReadExt, BufReader, stdin};

/// Answers the [requests](super::ProcessCluster::call) of the parent process one at a time, until
/// it closes stdin.
pub async fn serve_requests<Q: DeserializeOwned, R: Serialize>(
    mut handler: impl AsyncFnMut(Q) -> Result<R, Box<dyn Error>>,
) -> Result<(), Box<dyn Error>> {
    let mut lines = BufReader::new(stdin()).lines();
    while let Some(line) = lines.next_line().await? {
        let response = handler(serde_json::from_str(&line)?).await?;
        println!("{}", serde_json::to_string(&response)?);
    }

    Ok(())
}
