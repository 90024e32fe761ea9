//! A TCP proxy to PostgreSQL with a limited bandwidth, which makes the store the bottleneck.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::try_join;
use greenroom_benches::{BoxError, clock};
use greenroom_harness::proxy::{ANY_PORT, Incoming, Proxy, Upstream};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::Mutex;
use tokio::time::sleep_until;

/// The bytes per second that all connections together can carry in the limited direction.
pub const BANDWIDTH: u32 = 1_000_000;

/// The most bytes that a connection sends before the others have their turn.
const CHUNK_SIZE: usize = 8_192;

/// The idle time that the link makes up for, so that late timers cost no bandwidth.
const CREDIT: Duration = Duration::from_millis(20);

/// The direction in which the bandwidth is limited.
#[derive(Clone, Copy)]
pub enum Limited {
    Requests,
    Replies,
}

/// Starts a link to the server at `socket`, and returns a connection string that uses it.
pub async fn start(socket: PathBuf, limited: Limited) -> Result<String, BoxError> {
    let proxy = Proxy::bind(ANY_PORT, Upstream::Unix(socket)).await?;
    let port = proxy.address().port();

    let free_at = Arc::new(Mutex::new(clock::now()));
    tokio::spawn(proxy.run(move |incoming| forward(incoming, limited, Arc::clone(&free_at))));

    Ok(format!(
        "host=127.0.0.1 port={port} user=greenroom dbname=postgres sslmode=disable"
    ))
}

/// Forwards one connection. `free_at` is when the link has carried all chunks so far.
async fn forward(
    incoming: Incoming,
    limited: Limited,
    free_at: Arc<Mutex<Instant>>,
) -> io::Result<()> {
    let (client, server) = incoming.connect().await?;
    match limited {
        Limited::Requests => carry(client, server, &free_at).await,
        Limited::Replies => carry(server, client, &free_at).await,
    }
}

/// Connects two streams, and limits what `sender` sends.
async fn carry(
    sender: impl AsyncRead + AsyncWrite,
    receiver: impl AsyncRead + AsyncWrite,
    free_at: &Mutex<Instant>,
) -> io::Result<()> {
    let (mut from_sender, mut to_sender) = tokio::io::split(sender);
    let (mut from_receiver, mut to_receiver) = tokio::io::split(receiver);

    let limited = async {
        let mut chunk = vec![0; CHUNK_SIZE];
        while let len @ 1.. = from_sender.read(&mut chunk).await? {
            sleep_until(reserve(free_at, len).await.into()).await;
            to_receiver.write_all(&chunk[..len]).await?;
        }
        to_receiver.shutdown().await
    };
    let unlimited = tokio::io::copy(&mut from_receiver, &mut to_sender);

    try_join(limited, unlimited).await?;
    Ok(())
}

/// Reserves the link for `len` bytes, and returns when they arrive.
async fn reserve(free_at: &Mutex<Instant>, len: usize) -> Instant {
    let mut free_at = free_at.lock().await;
    let start = (*free_at).max(clock::now() - CREDIT);
    *free_at = start + Duration::from_secs(len as u64) / BANDWIDTH;
    *free_at
}
