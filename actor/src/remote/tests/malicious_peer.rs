//! Tests that a peer that violates the protocol is disconnected without affecting other peers.

use bytes::{Bytes, BytesMut};
use greenroom_machine::NodeGeneration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;
use crate::remote::association::forwarding::introductions::Introductions;
use crate::remote::flow_control::{Credit, CreditGrant, CreditState, MAX_MESSAGE_SIZE};
use crate::remote::messages::remote_message::fingerprint;
use crate::remote::session::{Frame, Hello, NodeIdentity, ProtocolVersions};
use crate::remote::transport::{ByteStream, OpenedStream, Transport};
use crate::remote::wire::{BatchEntry, Destination, ExportId, Header, Packet, encode};

/// A fake peer that writes raw frames to a node.
pub(super) struct MaliciousPeer {
    stream: Box<dyn ByteStream>,
    /// The attacked node's handle to this peer.
    peer: Peer,
}

async fn write_length_prefixed(stream: &mut dyn ByteStream, bytes: &[u8]) -> std::io::Result<()> {
    let length = u32::try_from(bytes.len()).expect("the length fits in a `u32`");
    stream.write_all(&length.to_be_bytes()).await?;
    stream.write_all(bytes).await
}

fn hello(name: &str) -> Frame<Packet> {
    let versions = ProtocolVersions {
        oldest: 1,
        newest: 1,
    };

    Frame::Hello(Hello {
        identity: NodeIdentity {
            versions,
            cluster: "shop".into(),
            system: None,
            name: name.parse().expect("valid node name"),
            generation: NodeGeneration::new(1, 0, 1),
        },
        association_id: 1,
        resume: None,
    })
}

impl MaliciousPeer {
    pub(super) async fn new(network: &MemoryNetwork, remote: &TestNode, name: &str) -> Self {
        let mut stream = dial_raw(network).await;
        send_handshake(&mut *stream, name, name).await;

        let peer = loop {
            if let Some(peer) = remote
                .node
                .peers()
                .into_iter()
                .find(|peer| peer.name() == name)
            {
                break peer;
            }

            tokio::time::sleep(ms(1)).await;
        };

        Self { stream, peer }
    }

    async fn send(&mut self, header: Header, body: &[u8]) -> std::io::Result<()> {
        let packet = Packet::new(header, Bytes::copy_from_slice(body));
        let mut bytes = BytesMut::new();
        encode(&Frame::Packet(packet), &mut bytes);
        write_length_prefixed(&mut *self.stream, &bytes).await
    }

    /// Sends packets until the node disconnects. Returns the number sent and the node's reason.
    async fn flood(mut self, header: impl Fn(u64) -> Header, body: &[u8]) -> (u64, String) {
        for number in 0..1_000_000 {
            if self.send(header(number), body).await.is_err() {
                let reason = match self.peer.state() {
                    PeerState::Refused(reason) => reason,
                    other => panic!("{other:?} after {number}"),
                };
                return (number, reason);
            }
        }

        panic!("the peer was never disconnected");
    }
}

/// Sends the preamble and `Hello`.
pub(super) async fn send_handshake(stream: &mut dyn ByteStream, preamble_name: &str, name: &str) {
    write_length_prefixed(stream, format!("{preamble_name} 1 1 x").as_bytes())
        .await
        .expect("the node is listening");

    let mut bytes = BytesMut::new();
    encode(&hello(name), &mut bytes);
    write_length_prefixed(stream, &bytes)
        .await
        .expect("the node is listening");
}

pub(super) async fn dial_raw(network: &MemoryNetwork) -> Box<dyn ByteStream> {
    let OpenedStream { stream, .. } = network.dial("there").await.expect("the dial succeeds");
    stream
}

/// Starts a node that publishes a counter, and a second, well-behaved node.
async fn setup() -> (MemoryNetwork, TestNode, TestNode, ActorRef<Msg>) {
    let network = MemoryNetwork::default();
    let mut config = SessionConfig::default();
    config.backpressure_threshold = 1 << 18;
    config.max_unacked_bytes = 1 << 20;

    let remote = start_node_with_config(&network, "there", "shop", config).await;
    let local = start_node(&network, "here", "shop").await;
    let counter = spawn_counter(&remote.system, "sum", 4).await;
    remote.node.publish("it", &counter);

    (network, remote, local, counter)
}

const UNKNOWN_EXPORT: ExportId = ExportId { number: 7, key: 7 };

fn messages_header(to: ExportId) -> Header {
    Header::Messages {
        to,
        credit_state: CreditState::Available,
        queued_micros: u64::MAX,
    }
}

/// Encodes a batch that contains one tell.
fn single_batch(body: &[u8]) -> Vec<u8> {
    let mut batch = Vec::new();
    BatchEntry {
        metadata: None,
        body,
    }
    .encode(&mut batch);

    batch
}

#[tokio::test(start_paused = true)]
async fn protocol_violation_disconnects_only_the_offender() {
    let (network, remote, local, counter) = setup().await;
    // The header and body to send, the maximum number of packets tolerated, and the reason.
    type Violation<'a> = (Box<dyn Fn(u64) -> Header>, &'a [u8], u64, &'a str);

    let violations: [Violation<'_>; 7] = [
        (
            Box::new(|_| messages_header(ExportId::DIRECTORY)),
            &single_batch(b"no question"),
            2_000,
            "flow control limit exceeded",
        ),
        (
            Box::new(|_| messages_header(ExportId::DIRECTORY)),
            b"no batch!",
            1_000,
            "malformed message batch",
        ),
        (
            Box::new(|number| Header::Fragment(Destination::Reply(number))),
            b"part",
            2_000,
            "flow control limit exceeded",
        ),
        (
            Box::new(|_| Header::Fragment(Destination::Reply(0))),
            &[0; 60_000],
            MAX_MESSAGE_SIZE / 60_000 + 10,
            "flow control limit exceeded",
        ),
        // In the remaining cases, the attacker never reads the responses.
        (
            Box::new(|_| Header::Watch(UNKNOWN_EXPORT)),
            b"",
            20_000,
            "unacknowledged data limit exceeded",
        ),
        (
            Box::new(|_| messages_header(UNKNOWN_EXPORT)),
            // A descriptor list with ten replies.
            &single_batch(&[
                10, 0, 1, 0, 2, 0, 3, 0, 4, 0, 5, 0, 6, 0, 7, 0, 8, 0, 9, 0, 10,
            ]),
            20_000,
            "unacknowledged data limit exceeded",
        ),
        (
            Box::new(Header::Reply),
            // A descriptor list with three references to the attacker's own actors.
            &[3, 1, 1, 1, 1, 2, 2, 1, 3, 3],
            20_000,
            "unacknowledged data limit exceeded",
        ),
    ];

    let peer = local
        .node
        .connect("there")
        .await
        .expect("the node connects");

    for (header, body, max_packets, reason) in violations {
        remote
            .node
            .peers()
            .iter()
            .for_each(|peer| assert_eq!(peer.name(), "here"));

        let attacker = MaliciousPeer::new(&network, &remote, "rude").await;
        let (sent, actual) = attacker.flood(header, body).await;
        assert!(sent <= max_packets, "{reason}: after {sent}");
        assert_eq!(actual, format!("protocol violation: {reason}"));

        let counter: ActorRef<Msg> = peer.lookup("it").await.expect("the lookup succeeds");
        counter.tell(Msg::Add(1)).await.expect("the send succeeds");
        counter.ask(Msg::Get).await.expect("the ask succeeds");
    }

    assert_eq!(counter.ask(Msg::Get).await.expect("the ask succeeds"), 7);
}

#[tokio::test(start_paused = true)]
async fn invalid_or_stalled_handshake_is_closed_in_time() {
    let (network, remote, ..) = setup().await;
    let started = tokio::time::Instant::now();
    for (input, max_ms) in [
        (&b""[..], 6_000),
        (b"\0\0", 6_000),
        (b"GET / HTTP/1.1\r\n\r\n", 0),
        (b"\xff\xff\xff\xff", 0),
        // A preamble with only a name.
        (b"\0\0\0\x04rude", 0),
        // A preamble, and then a frame, that exceeds its size limit.
        (b"\0\0\x10\0", 0),
        (b"\0\0\0\x0arude 1 1 x\0\x02\0\0", 0),
        (b"\0\0\0\x0arude 1 1 x\0\0\0\x03abc", 0),
        (b"\0\0\0\x0arude 1 1 x\0\0\0\x01\x04", 0),
    ] {
        let mut stream = dial_raw(&network).await;
        stream
            .write_all(input)
            .await
            .expect("the node is listening");

        let before = started.elapsed();
        let mut response = Vec::new();

        // The node sends only its preamble.
        stream
            .read_to_end(&mut response)
            .await
            .expect("the node closes the connection");

        let generation = remote.node.generation();
        let preamble = format!("there {} {} there", generation.number(), generation.nonce());
        let length = [0, 0, 0, preamble.len() as u8];
        assert_eq!(
            response,
            [&length[..], preamble.as_bytes()].concat(),
            "{input:?}"
        );
        assert!(started.elapsed() - before <= ms(max_ms), "{input:?}");
    }

    assert!(remote.node.peers().is_empty());
}

#[tokio::test(start_paused = true)]
async fn unlimited_credit_from_non_reading_peer_still_backpressures() {
    let (network, remote, ..) = setup().await;
    let mut attacker = MaliciousPeer::new(&network, &remote, "rude").await;

    // The attacker grants unlimited credit for its only actor, but never reads.
    let type_fingerprint = fingerprint::<Msg>();
    let wire_ref = crate::remote::association::ref_counting::WireRef::SenderHosted(
        UNKNOWN_EXPORT,
        "/user/greedy".to_owned(),
        type_fingerprint,
    );

    let greedy: ActorRef<Msg> = attacker
        .peer
        .main
        .association
        .decode_ref(&wire_ref, &Introductions::default())
        .expect("the reference decodes");

    let unlimited = CreditGrant {
        limit: Credit {
            messages: u64::MAX,
            bytes: u64::MAX,
        },
        handled: 0,
    };

    attacker
        .send(Header::Credit(UNKNOWN_EXPORT, unlimited), b"")
        .await
        .expect("the node is listening");
    tokio::time::sleep(ms(10)).await;

    let mut sent = 0;
    while greedy
        .tell(Msg::Text("x".repeat(1_000)))
        .timeout(ms(100))
        .await
        .is_ok()
    {
        sent += 1;
        // Keep sending frames, so that the heartbeat timeout does not fire.
        attacker
            .send(Header::Watch(UNKNOWN_EXPORT), b"")
            .await
            .expect("the node is listening");
    }

    assert!((200..500).contains(&sent), "{sent} messages were sent");
    assert_eq!(attacker.peer.state(), PeerState::Connected);
}

#[tokio::test(start_paused = true)]
async fn silent_peer_is_disconnected_and_then_lost() {
    let (network, remote, ..) = setup().await;
    let mut silent = MaliciousPeer::new(&network, &remote, "rude").await;
    let started = tokio::time::Instant::now();
    assert_eq!(silent.peer.changed().await, PeerState::Connected);
    assert_eq!(silent.peer.changed().await, PeerState::Disconnected);
    assert!((ms(7_000)..ms(9_000)).contains(&started.elapsed()));
    assert_eq!(silent.peer.changed().await, PeerState::Lost);
    assert!(started.elapsed() < ms(20_000));

    let peers = remote.node.peers();
    assert!(
        peers.iter().all(|peer| peer.name() != "rude"),
        "the lost peer must be removed"
    );
}

#[tokio::test(start_paused = true)]
async fn control_connection_closes_with_the_main_connection() {
    let (network, remote, ..) = setup().await;
    let mut main = MaliciousPeer::new(&network, &remote, "rude").await;

    let control = async || {
        let mut stream = dial_raw(&network).await;
        send_handshake(&mut *stream, "rude/control", "rude").await;
        tokio::time::sleep(ms(10)).await;
        let peer = remote.node.peers().remove(0);
        MaliciousPeer { stream, peer }
    };

    let header = messages_header(UNKNOWN_EXPORT);
    let mut first = control().await;
    first
        .send(header, &single_batch(&[0; 17 << 10]))
        .await
        .expect("the write succeeds");
    tokio::time::sleep(ms(10)).await;
    assert!(
        first.peer.control.association.is_closed(),
        "an oversized control message must close the link"
    );

    let second = control().await;
    assert!(!second.peer.control.association.is_closed());

    main.send(header, b"no batch!")
        .await
        .expect("the write succeeds");
    tokio::time::sleep(ms(10)).await;
    assert!(second.peer.control.association.is_closed());
}
