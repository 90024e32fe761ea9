//! Tests of the session's handshake, reconnects and shutdown.

use std::collections::BTreeSet;

use super::*;
use crate::remote::flow_control::MAX_FRAGMENT_SIZE;
use crate::remote::wire::{Header, Packet};

fn link() -> Link {
    Link::stream(ms(5)..ms(10))
}

#[test]
fn leaving_node_delivers_all_sent_packets_first() {
    let mut pair = SessionPair::new(1, link());
    pair.run(ms(100));
    let packets = [pair.send(pair.a, false), pair.send(pair.a, true)];
    pair.input(pair.a, Input::Leave { waited: ms(0) });
    pair.run(ms(200));

    let observed = pair.take_observed(pair.b);
    let received = packets.map(Observed::Received);
    assert!(
        observed.ends_with(&[&received[..], &[Observed::Event(Event::Closed)]].concat()),
        "{observed:?}"
    );

    let mut pair = SessionPair::new(1, link());
    pair.run(ms(100));
    pair.input(pair.b, Input::Leave { waited: ms(0) });
    pair.run(ms(200));

    let observed = pair.take_observed(pair.a);
    assert_eq!(observed.last(), Some(&Observed::Event(Event::Closed)));
}

#[test]
fn leave_timeout_is_extended_while_acks_arrive() {
    let config = SessionConfig {
        leave_timeout: ms(3_000),
        ..SessionConfig::default()
    };
    let slow = Link::stream(ms(2_200)..ms(2_201));
    let mut pair = SessionPair::with_config(&config, 1, slow, [identity("a"), identity("b-1")]);
    pair.run(ms(10_000));

    for _ in 0..3 {
        pair.run(ms(2_000));
        pair.send(pair.a, false);
    }

    pair.input(pair.a, Input::Leave { waited: ms(0) });
    pair.run(ms(20_000));
    let observed = pair.take_observed(pair.a);
    let lost = observed
        .iter()
        .filter(|event| matches!(event, Observed::Undelivered(..)));
    assert_eq!(lost.count(), 0, "{observed:?}");
}

#[test]
fn packet_sent_after_leave_fails_as_unreachable() {
    let mut pair = SessionPair::new(1, link());
    pair.run(ms(100));
    pair.take_observed(pair.a);
    pair.send(pair.a, false);
    pair.input(pair.a, Input::Leave { waited: ms(0) });

    let late = pair.send(pair.a, true);
    assert_eq!(
        pair.take_observed(pair.a),
        [Observed::Undelivered(late, DeliveryOutcome::Unreachable)]
    );
}

#[test]
fn incompatible_nodes_both_report_the_refusal_reason() {
    let a = identity("a");
    let b = identity("b");
    let newer = ProtocolVersions {
        oldest: 3,
        newest: 4,
    };

    let others = [
        NodeIdentity {
            versions: newer,
            ..b.clone()
        },
        NodeIdentity {
            cluster: "bank".into(),
            ..b
        },
        a.clone(),
    ];

    let expected = [
        "incompatible protocol versions (1 to 2 and 3 to 4): upgrade the older node",
        "cluster names differ (\"shop\" and \"bank\")",
        "both nodes are named a: give each its own name",
    ];

    for (other, expected) in others.into_iter().zip(expected) {
        let mut pair = SessionPair::with_identities(1, link(), [a.clone(), other]);
        pair.run(ms(20_000));

        let events = pair.world.take_events();
        for node in [pair.a, pair.b] {
            let node_events = events.iter().filter(|(_, source, _)| *source == node);
            let node_events: Vec<_> = node_events.map(|(.., observed)| observed.clone()).collect();
            let [
                Observed::Event(Event::Refused(reason)),
                Observed::Event(Event::Closed),
            ] = &node_events[..]
            else {
                panic!("{node}: {node_events:?}");
            };

            if node == pair.a {
                assert_eq!(reason.to_string(), expected);
            }
        }
    }
}

#[test]
fn protocol_violation_closes_the_session() {
    for frame in [
        Frame::Ack(1),
        Frame::Refused(HandshakeRefusal::SameName(identity("a").name)),
    ] {
        let mut pair = SessionPair::new(1, link());
        pair.run(ms(100));
        pair.take_observed(pair.a);
        pair.input(pair.a, Input::Frame(frame));

        let observed = pair.take_observed(pair.a);
        assert!(
            matches!(
                observed[..],
                [
                    Observed::Event(Event::ProtocolViolation(_)),
                    Observed::Event(Event::Closed)
                ]
            ),
            "{observed:?}"
        );
    }
}

#[test]
fn heartbeat_timeout_below_two_intervals_is_rejected() {
    assert_eq!(SessionConfig::default().validate(), Ok(()));

    let config = SessionConfig {
        heartbeat_timeout: ms(4_000),
        ..SessionConfig::default()
    };
    let error = config.validate().expect_err("the timeout is too short");
    assert_eq!(error.key(), "heartbeat_timeout");

    let error = error.reason();
    assert!(
        error.contains("4s") && error.contains("every 3s"),
        "{error}"
    );
}

#[test]
fn peer_with_older_generation_is_treated_as_restarted() {
    let mut session = {
        let rng = ChaCha8Rng::seed_from_u64(1);
        Session::<TestPacket>::new(SessionConfig::default(), identity("a"), false, rng)
    };

    let mut connect = |generation, nonce| {
        let mut peer = identity("b");
        peer.generation = NodeGeneration::new(generation, 0, nonce);

        let hello = Hello {
            identity: peer,
            association_id: 1,
            resume: None,
        };
        session.handle(ms(0), Input::Connected);
        session.handle(ms(0), Input::Frame(Frame::Hello(hello)));

        let events = std::iter::from_fn(|| session.poll_output());
        let events = events.filter_map(|output| match output {
            Output::Event(Event::PeerLost) => Some("lost"),
            Output::Event(Event::Established { resumed: false, .. }) => Some("up"),
            _ => None,
        });
        events.collect::<Vec<_>>()
    };
    assert_eq!(connect(1_000, 7), ["up"]);
    assert_eq!(connect(500, 8), ["lost", "up"]);
    assert_eq!(
        connect(500, 9),
        ["lost", "up"],
        "a restart within the same millisecond must be detected"
    );
}

fn established_session(config: SessionConfig) -> Session<Packet> {
    let rng = ChaCha8Rng::seed_from_u64(1);
    let mut session = Session::new(config, identity("a"), false, rng);

    let hello = Hello {
        identity: identity("b"),
        association_id: 1,
        resume: None,
    };
    session.handle(ms(0), Input::Connected);
    session.handle(ms(0), Input::Frame(Frame::Hello(hello)));
    while session.poll_output().is_some() {}

    session
}

#[test]
fn quiet_control_connection_sends_acknowledgments_with_its_packets() {
    let mut session = established_session(SessionConfig::default().for_control_channel());
    let packet = || Packet::new(Header::Reply(0), Vec::new().into());
    let received = || Some(Input::Frame(Frame::Packet(packet())));
    let send = || Some(Input::Send(packet()));
    let steps = [
        (100, received(), vec![]),
        (200, send(), vec![Frame::Ack(1), Frame::Packet(packet())]),
        // A busy connection does not acknowledge with each packet.
        (201, received(), vec![]),
        (202, send(), vec![Frame::Packet(packet())]),
        (400, None, vec![]),
        (401, None, vec![Frame::Ack(2)]),
        // A leaving node asks for the acknowledgments with a heartbeat.
        (500, received(), vec![]),
        (
            501,
            Some(Input::Frame(Frame::Heartbeat)),
            vec![Frame::Ack(3)],
        ),
        (
            502,
            Some(Input::Leave { waited: ms(0) }),
            vec![Frame::Heartbeat],
        ),
    ];

    for (at, input, expected) in steps {
        session.handle_timeout(ms(at));
        if let Some(input) = input {
            session.handle(ms(at), input);
        }
        let written =
            std::iter::from_fn(|| session.poll_output()).filter_map(|output| match output {
                Output::Write(frame) => Some(frame),
                _ => None,
            });
        assert_eq!(written.collect::<Vec<_>>(), expected, "at {at} ms");
    }
}

#[test]
fn every_fourth_full_fragment_is_acknowledged_without_delay() {
    let mut session = established_session(SessionConfig::default());
    let packet = Packet::new(Header::Reply(0), vec![0_u8; MAX_FRAGMENT_SIZE].into());
    for _ in 0..10 {
        session.handle(ms(0), Input::Frame(Frame::Packet(packet.clone())));
    }

    // The remainder is acknowledged after the delay.
    session.handle_timeout(ms(20));
    let acks = std::iter::from_fn(|| session.poll_output()).filter_map(|output| match output {
        Output::Write(Frame::Ack(seq)) => Some(seq),
        _ => None,
    });
    assert_eq!(acks.collect::<Vec<_>>(), [4, 8, 10]);
}

#[test]
fn peer_lost_during_handshake_restarts_with_new_association() {
    let [a, b] = ["a", "b"].map(|name| {
        let rng = ChaCha8Rng::seed_from_u64(name.len() as u64);
        Session::<TestPacket>::new(SessionConfig::default(), identity(name), false, rng)
    });

    let hello = |session: &mut Session<TestPacket>, now| {
        session.handle(now, Input::Connected);
        let written =
            std::iter::from_fn(|| session.poll_output()).find_map(|output| match output {
                Output::Write(Frame::Hello(hello)) => Some(hello),
                _ => None,
            });
        written.expect("the session sends `Hello`")
    };

    let mut a = a;
    let mut b = b;
    let peer_hello = hello(&mut b, ms(0));
    let first = hello(&mut a, ms(0));
    a.handle(ms(0), Input::Frame(Frame::Hello(peer_hello.clone())));
    a.handle(ms(1_000), Input::Disconnected);

    let second = hello(&mut a, ms(7_000));
    assert_eq!(second.association_id, first.association_id);
    assert!(second.resume.is_some());

    a.handle_timeout(ms(11_000));
    a.handle(ms(11_001), Input::Frame(Frame::Hello(peer_hello)));
    let outputs: Vec<_> = std::iter::from_fn(|| a.poll_output()).collect();
    assert!(
        outputs.contains(&Output::Close),
        "the connection with the stale `Hello` must be closed: {outputs:?}"
    );
    assert!(!matches!(
        outputs.last(),
        Some(Output::Event(Event::Established { .. }))
    ));

    let third = hello(&mut a, ms(12_000));
    assert_ne!(third.association_id, first.association_id);
    assert_eq!(third.resume, None);
}

#[test]
fn mark_down_starts_a_fresh_session_on_both_sides() {
    let mut pair = SessionPair::new(1, link());
    pair.run(ms(100));
    let unacked = pair.send(pair.a, false);
    pair.take_observed(pair.b);
    pair.input(pair.a, Input::MarkDown);

    let lost = [
        Observed::Undelivered(unacked, DeliveryOutcome::Unknown),
        Observed::Event(Event::PeerLost),
    ];
    assert!(pair.take_observed(pair.a).ends_with(&lost));

    pair.run(ms(5_000));
    let events = pair.world.take_events();
    let fresh_sessions = events
        .iter()
        .filter_map(|(_, node, observed)| match observed {
            Observed::Event(Event::Established { resumed: false, .. }) => Some(*node),
            _ => None,
        });
    assert_eq!(
        fresh_sessions.collect::<BTreeSet<_>>(),
        [pair.a, pair.b].into()
    );
}

#[test]
fn reconnect_attempts_back_off_with_jitter() {
    let gaps = |seed| {
        let rng = ChaCha8Rng::seed_from_u64(seed);
        let mut session =
            Session::<TestPacket>::new(SessionConfig::default(), identity("a"), true, rng);
        let mut gaps = Vec::new();
        let mut last = None;
        while gaps.len() < 12 {
            let now = session.poll_timeout().expect("a redial is scheduled");
            session.handle_timeout(now);

            while let Some(output) = session.poll_output() {
                assert_eq!(output, Output::Dial);
                gaps.extend(last.replace(now).map(|last| now - last));
                session.handle(now, Input::Disconnected);
            }
        }

        gaps
    };

    let delays = gaps(1);
    assert!(
        delays[0] <= ms(100) && delays[11] >= ms(1_000),
        "{delays:?}"
    );
    assert!(delays.iter().all(|gap| *gap <= ms(2_000)), "{delays:?}");
    assert_ne!(delays, gaps(2));
}
