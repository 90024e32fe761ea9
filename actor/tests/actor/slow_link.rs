//! Messages over a slow TCP link, where the kernel's buffers decide what waits.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use greenroom::prelude::*;
use greenroom::remote::Node;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy};
use tokio::net::{TcpSocket, TcpStream};

use crate::support::{ms, secs, sleep};

struct Archive;

#[actor(remote = "test/archive@1")]
impl Archive {
    #[message]
    fn store(&mut self, text: String) -> usize {
        text.len()
    }
}

/// Starts a relay that passes data to `server` slowly, and buffers little. Returns its address, and
/// the number of bytes that it has passed.
fn start_relay(server: SocketAddr) -> (SocketAddr, Arc<AtomicUsize>) {
    let socket = TcpSocket::new_v4().expect("socket opens");
    socket
        .set_recv_buffer_size(64 << 10)
        .expect("option is supported");
    socket
        .bind((Ipv4Addr::LOCALHOST, 0).into())
        .expect("port is free");
    let listener = socket.listen(8).expect("socket listens");
    let address = listener.local_addr().expect("socket is bound");
    let passed = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&passed);

    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            let server = TcpStream::connect(server).await.expect("server listens");
            tokio::spawn(relay(client, server, Arc::clone(&counter)));
        }
    });

    (address, passed)
}

async fn relay(mut client: TcpStream, mut server: TcpStream, passed: Arc<AtomicUsize>) {
    client.set_nodelay(true).expect("option is supported");
    server.set_nodelay(true).expect("option is supported");
    let (mut from_client, mut to_client) = client.split();
    let (mut from_server, mut to_server) = server.split();

    let upstream = async {
        let mut buffer = vec![0; 32 << 10];
        while let Ok(count @ 1..) = from_client.read(&mut buffer).await
            && to_server.write_all(&buffer[..count]).await.is_ok()
        {
            passed.fetch_add(count, Ordering::Relaxed);
            sleep(ms(1)).await;
        }
    };

    tokio::select! {
        biased;
        () = upstream => {}
        _ = copy(&mut from_server, &mut to_client) => {}
    }
}

/// The delay is measured in bytes. All tasks take turns on one thread, so load does not change it.
#[tokio::test]
async fn small_ask_overtakes_a_large_message() {
    let builder = |name| Node::builder(name, "127.0.0.1:0").secret("0123456789abcdef".repeat(4));

    let server = System::new("office");
    let office = builder("office").start(&server).await.unwrap();
    for name in ["scans", "notes"] {
        office.publish(name, &server.spawn_value(Archive).await.unwrap());
    }

    let client = System::new("branch");
    let branch = builder("branch").start(&client).await.unwrap();
    let (address, passed) = start_relay(office.address());
    let passed = || passed.load(Ordering::Relaxed);
    let peer = branch.connect(address).await.unwrap();
    let scans: ActorRef<ArchiveMsg> = peer.lookup("scans").await.unwrap();
    let notes: ActorRef<ArchiveMsg> = peer.lookup("notes").await.unwrap();

    let large = async {
        let stored = scans.store("x".repeat(4_000_000)).timeout(secs(60)).await;
        assert_eq!(stored.unwrap(), 4_000_000);
    };
    let small = async {
        while passed() < 500_000 {
            sleep(ms(1)).await;
        }

        let before = passed();
        notes
            .store("hi".to_owned())
            .timeout(secs(60))
            .await
            .unwrap();
        passed() - before
    };

    let ((), waited_for) = tokio::join!(large, small);
    assert!(waited_for < 1_000_000, "waited for {waited_for} bytes");

    client.shutdown().await.unwrap();
    server.shutdown().await.unwrap();
}
