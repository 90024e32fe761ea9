//! What sessions need of a transport, of each of them.

use std::sync::Arc;

use tokio::io::{AsyncReadExt, AsyncWriteExt, split};

use super::*;
use crate::remote::transport::tcp::{TcpAcceptor, TcpTransport};
use crate::remote::transport::{ByteStream, Listener, OpenedStream, TestCa, Transport};

/// Both ends of a stream.
async fn open(
    transport: &dyn Transport,
    listener: &mut dyn Listener,
    address: &str,
) -> [Box<dyn ByteStream>; 2] {
    let accept = async {
        let (handshake, _) = listener.accept().await.expect("somebody calls");
        handshake.await.expect("they fit")
    };
    let (dialed, accepted) = tokio::join!(transport.dial(address), accept);
    let name = |name: &str| name.parse().expect("a name");
    let OpenedStream {
        stream,
        verify_name: vouches,
    } = dialed.expect("it listens");
    vouches(&name("there")).expect("it is who it says");
    let ends = [stream, accepted.stream];
    (accepted.verify_name)(&name("here")).expect("it is who it says");
    ends
}

async fn run_conformance_suite(
    transport: &dyn Transport,
    listener: &mut dyn Listener,
    address: &str,
) {
    // All that is written arrives in order, in both directions at once.
    let ends = open(transport, listener, address).await;
    let written: Vec<u8> = (0..3_000_000_u32)
        .map(|index| (index >> 8 ^ index) as u8)
        .collect();
    let transfers = ends.map(|end| async {
        let (mut reader, mut writer) = split(end);
        let write = async {
            writer.write_all(&written).await.expect("it is read");
            writer.flush().await.expect("it is read");
            writer
        };
        let mut read = vec![0; written.len()];
        let (writer, ok) = tokio::join!(write, reader.read_exact(&mut read));
        ok.expect("all of it comes");
        assert!(read == written, "in order");
        reader.unsplit(writer)
    });
    let ends = futures::future::join_all(transfers).await;

    // Streams between the same two are apart, and the end of one is seen at its other end alone.
    let [mut client, mut server] = open(transport, listener, address).await;
    drop(ends);
    client.write_all(b"here").await.expect("it is open");
    client.flush().await.expect("it is open");
    let mut read = [0; 4];
    server.read_exact(&mut read).await.expect("it is open");
    assert_eq!(&read, b"here");
    drop(client);
    let closed = server.read(&mut read).await;
    assert!(matches!(closed, Ok(0) | Err(_)), "{closed:?}");
}

#[tokio::test]
async fn memory_network_passes_transport_conformance() {
    let network = MemoryNetwork::default();
    let mut bound = network.bind("there");
    run_conformance_suite(&network, &mut bound, "there").await;
    assert!(network.dial("nobody").await.is_err());
}

#[tokio::test]
async fn tcp_passes_transport_conformance_with_and_without_tls() {
    let ca = TestCa::new().expect("there is randomness");
    let issue = |name| ca.issue(name).expect("a name").identity();
    for [local, remote] in [[None, None], [Some(issue("here")), Some(issue("there"))]] {
        let bound = TcpAcceptor::bind("127.0.0.1:0", remote).await;
        let (mut listener, address) = bound.expect("there is a port");
        let tcp = TcpTransport {
            identity: local,
            is_insecure: false,
            map_address: Arc::new(str::to_owned),
        };
        run_conformance_suite(&tcp, &mut listener, &address.to_string()).await;
        drop(listener);
        assert!(tcp.dial(&address.to_string()).await.is_err());
    }
}
