//! A TCP proxy to PostgreSQL with a limited bandwidth, which makes the store the bottleneck.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::try_join;
use greenroom_benches::{BoxError, clock};
use greenroom_harness::proxy::{ANY_PORT, Incoming, Proxy, Upstream};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::Mutex;
use tokio::time::sleep_until;

/// The bytes per second that all connections together can send. Replies are not limited.
pub const BANDWIDTH: u32 = 1_000_000;

/// The most bytes that a connection sends before the others have their turn.
const CHUNK_SIZE: usize = 8_192;

/// The idle time that the link makes up for, so that late timers cost no bandwidth.
const CREDIT: Duration = Duration::from_millis(20);

/// Starts a link to the server at `socket`, and returns a connection string that uses it.
pub async fn start(socket: PathBuf) -> Result<String, BoxError> {
    let proxy = Proxy::bind(ANY_PORT, Upstream::Unix(socket)).await?;
    let port = proxy.address().port();

    let free_at = Arc::new(Mutex::new(clock::now()));
    tokio::spawn(proxy.run(move |incoming| forward(incoming, Arc::clone(&free_at))));

    Ok(format!(
        "host=127.0.0.1 port={port} user=greenroom dbname=postgres sslmode=disable"
    ))
}

/// Forwards one connection. `free_at` is when the link has carried all chunks so far.
async fn forward(incoming: Incoming, free_at: Arc<Mutex<Instant>>) -> io::Result<()> {
    let (mut client, server) = incoming.connect().await?;
    let (mut from_client, mut to_client) = client.split();
    let (mut from_server, mut to_server) = tokio::io::split(server);

    let requests = async {
        let mut chunk = vec![0; CHUNK_SIZE];
        while let len @ 1.. = from_client.read(&mut chunk).await? {
            sleep_until(reserve(&free_at, len).await.into()).await;
            to_server.write_all(&chunk[..len]).await?;
        }
        to_server.shutdown().await
    };
    let replies = tokio::io::copy(&mut from_server, &mut to_client);

    try_join(requests, replies).await?;
    Ok(())
}

/// Reserves the link for `len` bytes, and returns when they arrive.
async fn reserve(free_at: &Mutex<Instant>, len: usize) -> Instant {
    let mut free_at = free_at.lock().await;
    let start = (*free_at).max(clock::now() - CREDIT);
    *free_at = start + Duration::from_secs(len as u64) / BANDWIDTH;
    *free_at
}
