//! Compares the throughput of a `RemoteStream` of 64 KiB items with that of raw TLS.
//!
//! The sender and the receiver each have their own runtime, and communicate only over loopback.

use std::time::Duration;

use bytes::Bytes;
use clap::Parser;
use futures::{TryStreamExt as _, stream};
use greenroom::prelude::*;
use greenroom::remote::{IssuedCertificate, TestCa};
use greenroom::remote::{Node, RemoteStream};
use greenroom_benches::{BenchRuntime, BoxError, check_eq, clock, tls};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::pki_types::ServerName;

const ITEM_SIZE: usize = 64 << 10;

/// The number of distinct items, which are built in advance and sent in rotation.
const DISTINCT_ITEMS: u64 = 3;

/// Compares the throughput of a `RemoteStream` of 64 KiB items with that of raw TLS.
#[derive(Parser)]
struct Args {
    /// Number of measured rounds for each system.
    #[arg(long, default_value_t = 9, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Number of items per round.
    #[arg(long, default_value_t = 16_384, value_parser = clap::value_parser!(u64).range(1..))]
    items: u64,
}

/// Returns `count` items. Item `n` is filled with `n % DISTINCT_ITEMS`.
fn items(count: u64) -> impl Iterator<Item = Bytes> + Send {
    let item = |fill| Bytes::from(vec![fill as u8; ITEM_SIZE]);
    let distinct: Vec<_> = (0..DISTINCT_ITEMS).map(item).collect();
    distinct.into_iter().cycle().take(count as usize)
}

fn check_item(index: u64, item: &[u8]) -> Result<(), BoxError> {
    check_eq("item size", item.len() as u64, ITEM_SIZE as u64)?;
    check_eq("first byte", item[0].into(), index % DISTINCT_ITEMS)?;

    check_eq(
        "last byte",
        item[ITEM_SIZE - 1].into(),
        index % DISTINCT_ITEMS,
    )
}

struct Feed;

#[actor(remote = "bench/feed@1")]
impl Feed {
    #[message]
    fn open(&mut self, count: u64) -> RemoteStream<Bytes> {
        RemoteStream::new(stream::iter(items(count)))
    }
}

async fn start_node(name: &str, issued: &IssuedCertificate) -> Result<(System, Node), BoxError> {
    let system = System::new(name);
    let node = Node::builder(name, "127.0.0.1:0").tls(issued.identity());
    let node = node.start(&system).await?;
    Ok((system, node))
}

async fn receive_stream(feed: ActorRef<FeedMsg>, count: u64) -> Result<Duration, BoxError> {
    let start = clock::now();
    let mut items = feed.open(count).await?;
    let mut received = 0;
    while let Some(item) = items.try_next().await? {
        check_item(received, &item)?;
        received += 1;
    }

    check_eq("items", received, count)?;
    Ok(start.elapsed())
}

/// Answers each connection, which sends a count, with that many length-prefixed items.
async fn serve_raw(listener: TcpListener, acceptor: TlsAcceptor) -> Result<(), BoxError> {
    loop {
        let (socket, _) = listener.accept().await?;
        socket.set_nodelay(true)?;
        let mut socket = acceptor.accept(socket).await?;
        let count = socket.read_u64().await?;

        // The frames are built in advance, so that the baseline needs one write and no copy each.
        let frame = |item: Bytes| [&(item.len() as u32).to_be_bytes()[..], &item].concat();
        let frames: Vec<_> = items(DISTINCT_ITEMS).map(frame).collect();
        for frame in frames.iter().cycle().take(count as usize) {
            socket.write_all(frame).await?;
        }

        socket.flush().await?;
    }
}

async fn receive_raw(
    address: String,
    issued: IssuedCertificate,
    count: u64,
) -> Result<Duration, BoxError> {
    let socket = TcpStream::connect(address).await?;
    socket.set_nodelay(true)?;

    // Without a buffer, rustls reads from the socket in small pieces.
    let socket = BufReader::with_capacity(ITEM_SIZE, socket);
    let connector = tls::connector(&issued)?;
    let name = ServerName::try_from("server")?;
    let mut socket = connector.connect(name, socket).await?;
    let start = clock::now();
    socket.write_u64(count).await?;
    socket.flush().await?;

    let mut item = Vec::new();
    for index in 0..count {
        item.resize(socket.read_u32().await? as usize, 0);
        socket.read_exact(&mut item).await?;
        check_item(index, &item)?;
    }

    Ok(start.elapsed())
}

/// Prints the throughput of `rounds`, and returns the median in MiB/s.
fn report(name: &str, count: u64, mut rounds: Vec<Duration>) -> f64 {
    rounds.sort_unstable();
    let mebibytes = count as f64 * ITEM_SIZE as f64 / f64::from(1 << 20);
    let [max, median, min] = [0, rounds.len() / 2, rounds.len() - 1]
        .map(|index| mebibytes / rounds[index].as_secs_f64());
    println!("{name}: median {median:.0} MiB/s, min {min:.0}, max {max:.0}");

    median
}

fn main() -> Result<(), BoxError> {
    let Args { rounds, items } = Args::parse();
    let ca = TestCa::new()?;
    let server_cert = ca.issue("server")?;
    let client_cert = ca.issue("client")?;
    let server = BenchRuntime::new();
    let client = BenchRuntime::new();

    let (_server_system, server_node, raw_address) = server.run(async move {
        let (system, node) = start_node("server", &server_cert).await?;
        let feed = system.spawn("feed", || Feed).await?;
        node.publish("feed", &feed);

        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let raw_address = listener.local_addr()?.to_string();
        tokio::spawn(serve_raw(listener, tls::acceptor(&server_cert)?));
        Ok((system, node, raw_address))
    });

    let address = server_node.address();
    let issued = client_cert.clone();
    let (_client_system, _client_node, feed) = client.run(async move {
        let (system, node) = start_node("client", &issued).await?;
        let peer = node.connect(address).await?;
        let feed: ActorRef<FeedMsg> = peer.lookup("feed").await?;
        Ok((system, node, feed))
    });

    let round = || {
        let raw = client.run(receive_raw(raw_address.clone(), client_cert.clone(), items));
        (raw, client.run(receive_stream(feed.clone(), items)))
    };

    // The first round is a warm-up.
    round();
    let (raw, streams) = (0..rounds).map(|_| round()).unzip();
    let raw = report("raw_tls", items, raw);
    let ratio = report("remote_stream", items, streams) / raw;
    println!("remote_stream / raw_tls: {ratio:.2}");

    Ok(())
}
