//! A stream between two processes: backpressure, cancellation and the loss of a node.
//!
//! A child process replies to an ask with an endless stream of 64 KiB items. The parent consumes it
//! slowly, and checks that the source stays within one flow control window of it and that the
//! memory of both processes stays flat. It then drops the stream, which drops the source. Finally
//! it kills the child while a second stream is open, which ends that stream with an error.
//!
//! ```sh
//! cargo run -p greenroom-examples --example remote_stream
//! ```

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use greenroom::prelude::*;
use greenroom::remote::{Node, RemoteStream, StreamError};
use greenroom_launcher::{NodeSpec, ProcessCluster};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

type BoxError = Box<dyn std::error::Error>;

const ITEM_SIZE: usize = 64 << 10;
const ITEMS: u64 = 1_024;

/// The 16 items that fill a window of 1 MiB, plus two.
const MAX_ITEMS_AHEAD: u64 = 18;

/// A quarter of the data that is sent. It leaves room for buffers and the allocator's caches.
const MAX_GROWTH_KIB: u64 = 16 << 10;

#[derive(Default)]
struct Camera {
    /// The number of items produced. Each live source holds a clone.
    produced: Arc<AtomicU64>,
}

#[derive(Serialize, Deserialize)]
struct Status {
    produced: u64,
    sources: usize,
    rss_kib: Option<u64>,
}

#[actor(remote = "demo/camera@1")]
impl Camera {
    /// Returns an endless stream in which item `n` is filled with the lowest byte of `n`.
    #[message]
    fn frames(&mut self) -> RemoteStream<Bytes> {
        let produced = Arc::clone(&self.produced);
        RemoteStream::new(stream::iter(0_u64..).map(move |index| {
            produced.fetch_add(1, Ordering::Relaxed);
            frame(index)
        }))
    }

    #[message]
    fn status(&mut self) -> Status {
        Status {
            produced: self.produced.load(Ordering::Relaxed),
            sources: Arc::strong_count(&self.produced) - 1,
            rss_kib: rss_kib(),
        }
    }
}

fn frame(index: u64) -> Bytes {
    vec![index as u8; ITEM_SIZE].into()
}

/// Returns the resident set size of this process, or `None` on systems other than Linux.
fn rss_kib() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let line = status.lines().find(|line| line.starts_with("VmRSS:"))?;
    line.split_whitespace().nth(1)?.parse().ok()
}

/// Returns by how much a resident set size has grown, if it could be measured.
fn growth(before: Option<u64>, now: Option<u64>) -> Option<u64> {
    Some(now?.saturating_sub(before?))
}

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    if let Some(spec) = NodeSpec::from_env() {
        return run_child(&spec).await;
    }

    run_parent().await
}

async fn run_child(spec: &NodeSpec) -> Result<(), BoxError> {
    let system = System::new(spec.name());
    let node = spec.node_builder().start(&system).await?;
    let camera = system.spawn("camera", Camera::default).await?;
    node.publish("camera", &camera);
    println!("{}", node.address());

    // Exit on EOF, in case the parent fails before it kills this process.
    tokio::task::spawn_blocking(|| std::io::stdin().lines().next()).await?;
    Ok(())
}

async fn run_parent() -> Result<(), BoxError> {
    let mut processes = ProcessCluster::<()>::start(1).await?;

    let system = System::new("viewer");
    let node = Node::builder("viewer", "127.0.0.1:0")
        .down_after(Duration::from_secs(2))
        .start(&system)
        .await?;
    let peer = node.connect(processes.address(0)).await?;
    let camera: ActorRef<CameraMsg> = peer.lookup("camera").await?;

    consume_slowly(&camera).await?;

    timeout(Duration::from_secs(30), wait_until_no_sources(&camera))
        .await
        .map_err(|_| "the source has outlived its stream")??;
    println!("dropping the stream dropped its source");

    let mut frames = camera.frames().await?;
    frames.try_next().await?;
    processes.kill(0).await?;

    match frames.try_for_each(async |_| Ok(())).await {
        Err(error @ StreamError::NodeLost) => println!("the camera was killed: {error}"),
        other => return Err(format!("expected the loss of a node, got {other:?}").into()),
    }

    system.shutdown().await?;
    Ok(())
}

/// Waits until the camera has dropped the source of every stream.
async fn wait_until_no_sources(camera: &ActorRef<CameraMsg>) -> Result<(), AskError> {
    while camera.status().await?.sources > 0 {
        sleep(Duration::from_millis(10)).await;
    }
    Ok(())
}

/// Takes [`ITEMS`] items from a new stream, and checks their contents and the memory in use.
async fn consume_slowly(camera: &ActorRef<CameraMsg>) -> Result<(), BoxError> {
    let camera_rss_before = camera.status().await?.rss_kib;
    let own_rss_before = rss_kib();

    let mut frames = camera.frames().await?;
    let mut max_ahead = 0;
    let mut max_growth = None;
    for index in 0..ITEMS {
        if frames.try_next().await? != Some(frame(index)) {
            return Err(format!("item {index} is missing or corrupt").into());
        }

        sleep(Duration::from_millis(1)).await;
        if index % 32 == 31 {
            // Give the source time to run ahead as far as it can.
            sleep(Duration::from_millis(20)).await;
            let status = camera.status().await?;
            let consumed = index + 1;
            max_ahead = max_ahead.max(status.produced - consumed);

            let camera_growth = growth(camera_rss_before, status.rss_kib);
            let own_growth = growth(own_rss_before, rss_kib());
            max_growth = max_growth.max(camera_growth).max(own_growth);
        }
    }

    let mebibytes = (ITEMS * ITEM_SIZE as u64) >> 20;
    println!("received {mebibytes} MiB; the source was at most {max_ahead} items ahead");
    match max_growth {
        Some(growth) => println!("resident memory grew by at most {growth} KiB per process"),
        None => println!("resident memory is measured only on Linux"),
    }

    if max_ahead > MAX_ITEMS_AHEAD || max_growth > Some(MAX_GROWTH_KIB) {
        return Err("the slow consumer did not apply backpressure".into());
    }

    Ok(())
}
