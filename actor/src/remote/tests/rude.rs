//! Nodes that do not keep to the rules: each is cut off, and nobody else notices.

use bytes::{Bytes, BytesMut};
use greenroom_machine::NodeEpoch;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;
use crate::remote::link::connection::Stream;
use crate::remote::link::flow::{Amount, BODY, Grant, Place};
use crate::remote::messages::typed::fingerprint;
use crate::remote::session::{Frame, Hello, Identity, Versions};
use crate::remote::transport::{Opened, Transport};
use crate::remote::wire::{Handle, Head, Packed, Parcel, To, encode};

/// Another program that talks to a node.
pub(super) struct Rude {
    stream: Box<dyn Stream>,
    /// What its node is, as the other one knows it.
    peer: Peer,
}

async fn put(stream: &mut dyn Stream, bytes: &[u8]) -> std::io::Result<()> {
    let length = u32::try_from(bytes.len()).expect("it is short");
    stream.write_all(&length.to_be_bytes()).await?;
    stream.write_all(bytes).await
}

fn hello(name: &str) -> Frame<Parcel> {
    let one = Versions {
        oldest: 2,
        newest: 2,
    };
    Frame::Hello(Hello {
        who: Identity {
            versions: one,
            cluster: "shop".into(),
            name: name.parse().expect("a name"),
            epoch: NodeEpoch::begin(1, 0, 1),
        },
        association: 1,
        resume: None,
    })
}

impl Rude {
    pub(super) async fn new(network: &Network, there: &Side, name: &str) -> Self {
        let mut stream = stranger(network).await;
        greet(&mut *stream, name, name).await;
        let peer = loop {
            if let Some(peer) = there.node.peers().into_iter().find(|it| it.name() == name) {
                break peer;
            }
            tokio::time::sleep(ms(1)).await;
        };
        Self { stream, peer }
    }

    async fn send(&mut self, head: Head, body: &[u8]) -> std::io::Result<()> {
        let parcel = Parcel::new(head, Bytes::copy_from_slice(body));
        let mut bytes = BytesMut::new();
        encode(&Frame::Parcel(parcel), &mut bytes);
        put(&mut *self.stream, &bytes).await
    }

    /// Sends more and more of something until it is cut off, and why.
    async fn overdo(mut self, head: impl Fn(u64) -> Head, body: &[u8]) -> (u64, String) {
        for number in 0..1_000_000 {
            if self.send(head(number), body).await.is_err() {
                let why = match self.peer.state() {
                    PeerState::Refused(why) => why,
                    other => panic!("{other:?} after {number}"),
                };
                return (number, why);
            }
        }
        panic!("nothing stops it");
    }
}

/// Says who it is, and begins.
pub(super) async fn greet(stream: &mut dyn Stream, says: &str, name: &str) {
    put(stream, format!("{says} 1 1 x").as_bytes())
        .await
        .expect("it listens");
    let mut bytes = BytesMut::new();
    encode(&hello(name), &mut bytes);
    put(stream, &bytes).await.expect("it listens");
}

pub(super) async fn stranger(network: &Network) -> Box<dyn Stream> {
    let Opened { stream, .. } = network.dial("there").await.expect("it is there");
    stream
}

/// A node with an actor that two others use, one of which is rude.
async fn place() -> (Network, Side, Side, ActorRef<Msg>) {
    let network = Network::default();
    let mut settings = Settings::default();
    (settings.behind, settings.most) = (1 << 18, 1 << 20);
    let there = side_with(&network, "there", "shop", settings).await;
    let here = side(&network, "here", "shop").await;
    let sum = sum(&there.system, "sum", 4).await;
    there.node.publish("it", &sum);
    (network, there, here, sum)
}

const NOBODY: Handle = Handle { number: 7, key: 7 };

fn messages(to: Handle) -> Head {
    Head::Messages {
        to,
        place: Place::One,
        waited: u64::MAX,
    }
}

/// A bundle of one tell.
fn bundle(body: &[u8]) -> Vec<u8> {
    let mut bundle = Vec::new();
    Packed { beside: None, body }.pack(&mut bundle);
    bundle
}

#[tokio::test(start_paused = true)]
async fn who_breaks_the_protocol_is_cut_off_and_nobody_else() {
    let (network, there, here, sum) = place().await;
    // What it does, how often at most, and why it is cut off.
    type Misdeed<'a> = (Box<dyn Fn(u64) -> Head>, &'a [u8], u64, &'a str);
    let misdeeds: [Misdeed<'_>; 7] = [
        (
            Box::new(|_| messages(Handle::DIRECTORY)),
            &bundle(b"no question"),
            2_000,
            "it sends more than it was granted",
        ),
        (
            Box::new(|_| messages(Handle::DIRECTORY)),
            b"no bundle",
            1_000,
            "a bundle of messages that is none",
        ),
        (
            Box::new(|number| Head::Part(To::Answer(number))),
            b"part",
            2_000,
            "it sends more than it was granted",
        ),
        (
            Box::new(|_| Head::Part(To::Answer(0))),
            &[0; 60_000],
            BODY / 60_000 + 10,
            "it sends more than it was granted",
        ),
        // It reads none of the answers.
        (
            Box::new(|_| Head::Watch(NOBODY)),
            b"",
            20_000,
            "it does not take what it asks for",
        ),
        (
            Box::new(|_| messages(NOBODY)),
            // Ten replies that somebody is said to wait for.
            &bundle(&[
                10, 0, 1, 0, 2, 0, 3, 0, 4, 0, 5, 0, 6, 0, 7, 0, 8, 0, 9, 0, 10,
            ]),
            20_000,
            "it does not take what it asks for",
        ),
        (
            Box::new(Head::Answer),
            // Ten references to its own actors.
            &[3, 1, 1, 1, 1, 2, 2, 1, 3, 3],
            20_000,
            "it does not take what it asks for",
        ),
    ];
    let peer = here.node.connect("there").await.expect("it is there");
    for (head, body, most, why) in misdeeds {
        there
            .node
            .peers()
            .iter()
            .for_each(|peer| assert_eq!(peer.name(), "here"));
        let rude = Rude::new(&network, &there, "rude").await;
        let (times, said) = rude.overdo(head, body).await;
        assert!(times <= most, "{why}: after {times}");
        assert_eq!(said, format!("it broke the protocol: {why}"));
        let sum: ActorRef<Msg> = peer.lookup("it").await.expect("it is there");
        sum.tell(Msg::Add(1)).await.expect("there is room");
        sum.ask(Msg::Get).await.expect("an answer");
    }
    assert_eq!(sum.ask(Msg::Get).await.expect("an answer"), 7);
}

#[tokio::test(start_paused = true)]
async fn a_stranger_who_says_nothing_of_use_is_not_listened_to_for_long() {
    let (network, there, ..) = place().await;
    let began = tokio::time::Instant::now();
    for (says, within) in [
        (&b""[..], 6_000),
        (b"\0\0", 6_000),
        (b"GET / HTTP/1.1\r\n\r\n", 0),
        (b"\xff\xff\xff\xff", 0),
        // The preamble of protocol version 1.
        (b"\0\0\0\x04rude", 0),
        // Longer than a name, and than a frame.
        (b"\0\0\x10\0", 0),
        (b"\0\0\0\x0arude 1 1 x\0\x02\0\0", 0),
        (b"\0\0\0\x0arude 1 1 x\0\0\0\x03abc", 0),
        (b"\0\0\0\x0arude 1 1 x\0\0\0\x01\x04", 0),
    ] {
        let mut stream = stranger(&network).await;
        stream.write_all(says).await.expect("it listens");
        let before = began.elapsed();
        let mut answer = Vec::new();
        // The node sends only its preamble.
        stream.read_to_end(&mut answer).await.expect("it hangs up");
        let epoch = there.node.epoch();
        let preamble = format!("there {} {} there", epoch.life(), epoch.nonce());
        let length = [0, 0, 0, preamble.len() as u8];
        assert_eq!(
            answer,
            [&length[..], preamble.as_bytes()].concat(),
            "{says:?}"
        );
        assert!(began.elapsed() - before <= ms(within), "{says:?}");
    }
    assert!(there.node.peers().is_empty());
}

#[tokio::test(start_paused = true)]
async fn who_is_granted_more_than_is_read_is_not_written_to_without_end() {
    let (network, there, ..) = place().await;
    let mut rude = Rude::new(&network, &there, "rude").await;
    // Its only actor has room for all, so it says, and it reads nothing.
    let key = fingerprint::<Msg>();
    let written =
        crate::remote::messages::references::Written::Mine(NOBODY, "/user/greedy".to_owned(), key);
    let greedy: ActorRef<Msg> = rude.peer.main.line.read(written).expect("it is its own");
    let all = Grant {
        limit: Amount {
            messages: u64::MAX,
            bytes: u64::MAX,
        },
        handled: 0,
    };
    rude.send(Head::Granted(NOBODY, all), b"")
        .await
        .expect("it listens");
    tokio::time::sleep(ms(10)).await;
    let mut told = 0;
    while greedy
        .tell(Msg::Text("x".repeat(1_000)))
        .timeout(ms(100))
        .await
        .is_ok()
    {
        told += 1;
        // It is not silent.
        rude.send(Head::Watch(NOBODY), b"")
            .await
            .expect("it listens");
    }
    assert!((200..500).contains(&told), "{told} were written");
    assert_eq!(rude.peer.state(), PeerState::Connected);
}

#[tokio::test(start_paused = true)]
async fn a_connection_over_which_nothing_comes_is_given_up() {
    let (network, there, ..) = place().await;
    let mut silent = Rude::new(&network, &there, "rude").await;
    let began = tokio::time::Instant::now();
    assert_eq!(silent.peer.changed().await, PeerState::Connected);
    assert_eq!(silent.peer.changed().await, PeerState::Disconnected);
    assert!((ms(7_000)..ms(9_000)).contains(&began.elapsed()));
    assert_eq!(silent.peer.changed().await, PeerState::Lost);
    assert!(began.elapsed() < ms(20_000));
    let peers = there.node.peers();
    assert!(
        peers.iter().all(|peer| peer.name() != "rude"),
        "its place is free"
    );
}

#[tokio::test(start_paused = true)]
async fn each_connection_for_control_ends_with_the_main_one() {
    let (network, there, ..) = place().await;
    let mut main = Rude::new(&network, &there, "rude").await;
    let control = async || {
        let mut stream = stranger(&network).await;
        greet(&mut *stream, "rude/control", "rude").await;
        tokio::time::sleep(ms(10)).await;
        let peer = there.node.peers().remove(0);
        Rude { stream, peer }
    };
    let head = messages(NOBODY);
    let mut first = control().await;
    first
        .send(head, &bundle(&[0; 17 << 10]))
        .await
        .expect("it reads");
    tokio::time::sleep(ms(10)).await;
    assert!(first.peer.control.line.is_ended(), "too long for control");
    let second = control().await;
    assert!(!second.peer.control.line.is_ended());
    main.send(head, b"no bundle").await.expect("it reads");
    tokio::time::sleep(ms(10)).await;
    assert!(second.peer.control.line.is_ended());
}
