//! A conformance suite that every transport must pass.

use std::sync::Arc;

use tokio::io::{AsyncReadExt, AsyncWriteExt, split};

use super::*;
use crate::remote::transport::tcp::{Credentials, Security, TcpAcceptor, TcpTransport};
use crate::remote::transport::{ByteStream, Listener, OpenedStream, TestCa, Transport};

/// Opens a connection and returns both ends.
async fn open(
    transport: &dyn Transport,
    listener: &mut dyn Listener,
    address: &str,
) -> [Box<dyn ByteStream>; 2] {
    let accept = async {
        let (handshake, _) = listener.accept().await.expect("a connection arrives");
        handshake.await.expect("the handshake succeeds")
    };
    let (dialed, accepted) = tokio::join!(transport.dial(address), accept);
    let name = |name: &str| name.parse().expect("valid node name");
    let OpenedStream {
        stream,
        verify_name,
    } = dialed.expect("the dial succeeds");

    verify_name(&name("there")).expect("the name is verified");
    let ends = [stream, accepted.stream];
    (accepted.verify_name)(&name("here")).expect("the name is verified");
    ends
}

async fn run_conformance_suite(
    transport: &dyn Transport,
    listener: &mut dyn Listener,
    address: &str,
) {
    // All data arrives in order while both directions are in use.
    let ends = open(transport, listener, address).await;
    let written: Vec<u8> = (0..3_000_000_u32)
        .map(|index| (index >> 8 ^ index) as u8)
        .collect();
    let transfers = ends.map(|end| async {
        let (mut reader, mut writer) = split(end);
        let write = async {
            writer
                .write_all(&written)
                .await
                .expect("the write succeeds");
            writer.flush().await.expect("the write succeeds");

            writer
        };

        let mut read = vec![0; written.len()];
        let (writer, ok) = tokio::join!(write, reader.read_exact(&mut read));
        ok.expect("all data arrives");
        assert!(read == written, "the data must arrive intact and in order");

        reader.unsplit(writer)
    });

    let ends = futures::future::join_all(transfers).await;

    // Streams between the same nodes are independent: closing one affects only its other end.
    let [mut client, mut server] = open(transport, listener, address).await;
    drop(ends);
    client.write_all(b"here").await.expect("the stream is open");
    client.flush().await.expect("the stream is open");

    let mut read = [0; 4];
    server
        .read_exact(&mut read)
        .await
        .expect("the stream is open");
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
    assert!(network.dial("unknown").await.is_err());
}

#[tokio::test]
async fn tcp_passes_transport_conformance_with_and_without_tls() {
    let ca = TestCa::new().expect("key generation succeeds");
    let issue = |name| Credentials::Certificate(ca.issue(name).expect("a valid name").identity());
    for [local, remote] in [[None, None], [Some(issue("here")), Some(issue("there"))]] {
        let bound = TcpAcceptor::bind("127.0.0.1:0", remote).await;
        let (mut listener, address) = bound.expect("a port is available");

        let tcp = TcpTransport {
            security: local.map_or(Security::Plaintext, Security::Tls),
            map_address: Arc::new(str::to_owned),
        };
        run_conformance_suite(&tcp, &mut listener, &address.to_string()).await;
        drop(listener);
        assert!(tcp.dial(&address.to_string()).await.is_err());
    }
}
