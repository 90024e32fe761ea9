//! Wire encoding of gossip messages.

use proptest::prelude::*;

use super::test_node::{member, member_id, message};
use super::*;

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn route() -> Route {
    Route {
        origin: member_id(3),
        receiver: member_id(4),
        stream: 9,
    }
}

#[test]
fn message_encodings_match_golden_bytes() {
    let seq = 300;
    let generation = NodeGeneration::new(1_000, 0, 5);
    let digest = 7;
    let range = |end, summary| SyncRange { end, summary };
    let bodies = [
        (Body::Gossip, "00"),
        (Body::Ping { seq, generation }, "01ac02e80705"),
        (Body::Ack { seq, digest }, "02ac0207"),
        (
            Body::PingReq {
                seq,
                address: 9,
                generation,
            },
            "03ac0209e80705",
        ),
        (Body::Nack(seq), "04ac02"),
        (
            Body::Sync(vec![
                range(Some(name(3)), RangeSummary::InSync),
                range(Some(name(5)), RangeSummary::Digest(digest)),
                range(None, RangeSummary::Full(Vec::new())),
            ]),
            "050301026e330001026e350107000200",
        ),
        (
            Body::DeclaredDown {
                generation,
                side: Side {
                    member_count: 2,
                    first_member: name(3),
                },
            },
            "06e8070502026e33",
        ),
        (
            Body::Broadcasts {
                route: route(),
                first_seq: 1,
                payloads: vec![payload("hi")],
            },
            "08026e33e80703026e34e80704090101026869",
        ),
        (
            Body::BroadcastAck {
                route: route(),
                next_seq: 2,
            },
            "09026e33e80703026e34e807040902",
        ),
        (
            Body::Refused(RejectReason::ClusterMismatch("a".to_owned())),
            "07000161",
        ),
        (Body::Refused(RejectReason::VersionMismatch(1)), "070101"),
        (Body::Refused(RejectReason::ClusterFull(4)), "070204"),
    ];

    for (body, expected) in bodies {
        let mut message = message(2, body);
        message.updates.clear();
        let bytes = message.encode();
        // Version 2, empty cluster name, "n2", its generation number and nonce, the body, no
        // updates.
        assert_eq!(hex(&bytes), format!("0200026e32e80702{expected}00"));
        assert_eq!(Message::decode(&bytes), Ok(message));
    }
}

#[test]
fn update_encodings_match_golden_bytes() {
    let mut with_metadata = Member::clone(&member(3));
    with_metadata.metadata = Metadata::default().tag("t").unwrap().set("k", "v").unwrap();

    let updates = [
        (
            Update::Alive(1, Arc::new(with_metadata)),
            "0001026e33e807030301017401016b0176",
        ),
        (
            Update::Suspect(1, member_id(3), vec![name(4)]),
            "0101026e33e8070301026e34",
        ),
        (Update::Down(1, member_id(3)), "0201026e33e80703"),
        (Update::Left(member_id(3)), "03026e33e80703"),
    ];

    for (update, expected) in updates {
        let mut message = message(2, Body::Gossip);
        message.updates = vec![update];
        assert_eq!(
            hex(&message.encode()),
            format!("0200026e32e807020001{expected}")
        );
    }
}

#[test]
fn oversized_metadata_or_payload_fails_to_decode() {
    let metadata = Metadata::default().set("a", "x".repeat(1_023));
    assert!(metadata.clone().is_ok_and(|full| full.tag("b").is_err()));
    assert!(
        BroadcastPayload::new([0; 1_024]).is_ok() && BroadcastPayload::new([0; 1_025]).is_err()
    );

    let mut with_metadata = Member::clone(&member(4));
    with_metadata.metadata = metadata.unwrap();

    let body = Body::Broadcasts {
        route: route(),
        first_seq: 1,
        payloads: vec![BroadcastPayload::new([b'y'; 1_024]).unwrap()],
    };
    let mut large = message(1, body);
    large.updates = vec![Update::Alive(1, Arc::new(with_metadata))];

    let bytes = large.encode();
    assert_eq!(Message::decode(&bytes), Ok(large));

    // Grow each by one byte and patch its varint length prefix (1023 and 1024).
    for (byte, length) in [(b'x', [0xff, 0x07]), (b'y', [0x80, 0x08])] {
        let mut longer = bytes.clone();
        let start = longer
            .iter()
            .position(|candidate| *candidate == byte)
            .unwrap();
        assert_eq!(longer[start - 2..start], length);

        let longer_length = u16::from(length[0] & 0x7f) + (u16::from(length[1]) << 7) + 1;
        longer[start - 2] = 0x80 | (longer_length & 0x7f) as u8;
        longer[start - 1] = (longer_length >> 7) as u8;
        longer.insert(start, byte);

        let error = Message::<u64>::decode(&longer).unwrap_err().to_string();
        assert!(error.contains("failed to decode gossip message"), "{error}");
    }
}

proptest! {
    #[test]
    fn decoding_arbitrary_bytes_never_panics(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
        let _ = Message::<u64>::decode(&bytes);
        // Try the same bytes after a valid prefix.
        let valid = message(2, Body::Gossip).encode();
        for prefix_len in [8, 9, 10, valid.len() - 1] {
            let mixed = [&valid[..prefix_len], &bytes[..]].concat();
            if let Ok(message) = Message::<u64>::decode(&mixed) {
                prop_assert_eq!(Message::decode(&message.encode()), Ok(message));
            }
        }
    }
}
