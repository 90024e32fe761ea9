//! What sessions need of a transport, of each of them.

use std::sync::Arc;

use tokio::io::{AsyncReadExt, AsyncWriteExt, split};

use super::*;
use crate::remote::link::connection::Stream;
use crate::remote::transport::tcp::{Port, Tcp};
use crate::remote::transport::{Authority, Listener, Opened, Transport};

/// Both ends of a stream.
async fn open(
    transport: &dyn Transport,
    listener: &mut dyn Listener,
    address: &str,
) -> [Box<dyn Stream>; 2] {
    let accept = async {
        let (handshake, _) = listener.accept().await.expect("somebody calls");
        handshake.await.expect("they fit")
    };
    let (called, accepted) = tokio::join!(transport.dial(address), accept);
    let name = |name: &str| name.parse().expect("a name");
    let Opened { stream, vouches } = called.expect("it listens");
    vouches(&name("there")).expect("it is who it says");
    let ends = [stream, accepted.stream];
    (accepted.vouches)(&name("here")).expect("it is who it says");
    ends
}

async fn conforms(transport: &dyn Transport, listener: &mut dyn Listener, address: &str) {
    // All that is written arrives in order, in both directions at once.
    let ends = open(transport, listener, address).await;
    let written: Vec<u8> = (0..3_000_000_u32).map(|at| (at >> 8 ^ at) as u8).collect();
    let both = ends.map(|end| async {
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
    let ends = futures::future::join_all(both).await;

    // Streams between the same two are apart, and the end of one is seen at its other end alone.
    let [mut near, mut far] = open(transport, listener, address).await;
    drop(ends);
    near.write_all(b"here").await.expect("it is open");
    near.flush().await.expect("it is open");
    let mut read = [0; 4];
    far.read_exact(&mut read).await.expect("it is open");
    assert_eq!(&read, b"here");
    drop(near);
    let ended = far.read(&mut read).await;
    assert!(matches!(ended, Ok(0) | Err(_)), "{ended:?}");
}

#[tokio::test]
async fn memory_is_a_transport() {
    let network = Network::default();
    let mut bound = network.bind("there");
    conforms(&network, &mut bound, "there").await;
    assert!(network.dial("nobody").await.is_err());
}

#[tokio::test]
async fn tcp_is_a_transport_with_tls_and_without() {
    let authority = Authority::new().expect("there is randomness");
    let issue = |name| authority.issue(name).expect("a name").identity();
    for [here, there] in [[None, None], [Some(issue("here")), Some(issue("there"))]] {
        let bound = Port::bind("127.0.0.1:0", there).await;
        let (mut port, address) = bound.expect("there is a port");
        let tcp = Tcp {
            identity: here,
            is_insecure: false,
            route: Arc::new(str::to_owned),
        };
        conforms(&tcp, &mut port, &address.to_string()).await;
        drop(port);
        assert!(tcp.dial(&address.to_string()).await.is_err());
    }
}
