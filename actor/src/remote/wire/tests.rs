//! Tests of the wire format, including that it matches the examples in `docs/wire.md`.

use std::num::NonZeroU64;

use bytes::{Bytes, BytesMut};
use greenroom_machine::NodeGeneration;
use proptest::prelude::*;

use super::*;
use crate::remote::flow_control::{Credit, CreditGrant, CreditState, MAX_WINDOW};
use crate::remote::session::{
    Frame, HandshakeRefusal, Hello, NodeIdentity, ProtocolVersions, Resume,
};

const WIRE_DOC: &str = include_str!("../../../../docs/wire.md");

fn encode_frame(frame: &Frame<Packet>) -> Bytes {
    let mut bytes = BytesMut::new();
    encode(frame, &mut bytes);
    bytes.freeze()
}

fn hello() -> Hello {
    Hello {
        identity: NodeIdentity {
            versions: ProtocolVersions {
                oldest: 1,
                newest: 1,
            },
            cluster: "shop".into(),
            system: None,
            name: "shop-1".parse().expect("valid node name"),
            generation: NodeGeneration::new(1_000, 0, 7),
        },
        association_id: 300,
        resume: Some(Resume {
            association_id: 5,
            ack_seq: 128,
        }),
    }
}

fn hello_with_system() -> Hello {
    let mut hello = hello();
    hello.identity.system = Some("bank".into());
    hello
}

/// Returns an encoded batch of two messages, each with `metadata`.
fn sample_batch(metadata: Option<MessageMetadata>) -> Bytes {
    let mut batch = Vec::new();
    for body in [b"hi", b"ho"] {
        BatchEntry { metadata, body }.encode(&mut batch);
    }
    batch.into()
}

/// Returns one frame of each kind, labeled as in the table of examples in `docs/wire.md`.
fn sample_frames() -> Vec<(&'static str, Frame<Packet>)> {
    let to = ExportId {
        number: 3,
        key: 200,
    };
    let packet =
        |header, body: &'static [u8]| Frame::Packet(Packet::new(header, Bytes::from_static(body)));

    let messages = |credit_state, queued_micros, metadata| {
        let header = Header::Messages {
            to,
            credit_state,
            queued_micros,
        };
        Frame::Packet(Packet::new(header, sample_batch(metadata)))
    };

    let ask_metadata = MessageMetadata {
        reply_id: NonZeroU64::new(9),
        timeout_micros: NonZeroU64::new(5_000_000),
        criticality: packet::WireCriticality::Critical,
    };

    let grant = CreditGrant {
        limit: Credit {
            messages: 64,
            bytes: 1 << 20,
        },
        handled: 5,
    };

    vec![
        ("hello", Frame::Hello(hello())),
        ("hello with a system", Frame::Hello(hello_with_system())),
        (
            "refused",
            Frame::Refused(HandshakeRefusal::SameName(hello().identity.name)),
        ),
        ("tells", messages(CreditState::Available, 0, None)),
        (
            "asks",
            messages(CreditState::Exhausted, 100, Some(ask_metadata)),
        ),
        ("reply", packet(Header::Reply(9), b"ok")),
        ("credit", packet(Header::Credit(to, grant), b"")),
        ("terminated", packet(Header::Terminated(to), b"")),
        ("watch", packet(Header::Watch(to), b"")),
        (
            "release",
            packet(
                Header::Release(
                    to,
                    ReleaseCounts {
                        received: 2,
                        sent_back: 1,
                    },
                ),
                b"",
            ),
        ),
        (
            "fragment",
            packet(Header::Fragment(Destination::Reply(9)), b"ok"),
        ),
        ("stop", packet(Header::Stop(to, StopMode::Kill), b"")),
        ("decode failed", packet(Header::DecodeFailed, b"no")),
        ("claim", packet(Header::Claim(to), b"ok")),
        ("claimed", packet(Header::Claimed(to), b"")),
        ("flush", packet(Header::Flush(to, 9), b"")),
        ("open", packet(Header::Open(to), b"")),
        ("ack", Frame::Ack(128)),
        ("heartbeat", Frame::Heartbeat),
        ("goodbye", Frame::Goodbye),
        ("idle close", Frame::IdleClose),
    ]
}

#[test]
fn encoded_frames_match_wire_documentation() {
    let rows = sample_frames().into_iter().map(|(name, frame)| {
        let bytes = encode_frame(&frame);
        assert_eq!(decode(bytes.clone()), Ok(frame));
        let hex: Vec<_> = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        format!("| {name} | `{}` |", hex.join(" "))
    });

    let missing: Vec<_> = rows.filter(|row| !WIRE_DOC.contains(row)).collect();
    let missing = missing.join("\n");
    assert_eq!(missing, "", "these rows are missing from docs/wire.md");
}

#[test]
fn trailing_bytes_from_newer_version_are_ignored() {
    // A version with further fields cannot omit the system, and sends 0 if it has none.
    for (hello, trailer) in [(hello(), [0, 2, 3]), (hello_with_system(), [1, 2, 3])] {
        let frame = Frame::Hello(hello);
        let mut bytes = encode_frame(&frame).to_vec();
        bytes.extend(trailer);
        assert_eq!(decode(bytes.into()), Ok(frame));
    }
}

#[test]
fn invalid_frame_error_states_the_cause() {
    let error_text =
        |bytes: &'static [u8]| decode(Bytes::from_static(bytes)).unwrap_err().to_string();
    assert!(error_text(b"").starts_with("invalid frame header"));
    assert!(error_text(b"GET / HTTP/1.1").starts_with("invalid frame header"));
    assert_eq!(
        error_text(&[1, 2, 2, b'a', b'_']),
        "invalid handshake frame: invalid node name \"a_\": '_' is not a lowercase ASCII letter, \
         digit or hyphen"
    );
}

#[test]
fn empty_truncated_and_oversized_batches_are_rejected() {
    let count = |batch: &[u8]| measure_batch(batch).map(|amount| amount.messages);
    let entry = b"\0\x02hi";
    let max_entries = MAX_WINDOW as usize;
    assert_eq!(count(&entry.repeat(max_entries)), Some(MAX_WINDOW));
    assert_eq!(count(&entry.repeat(max_entries + 1)), None);
    assert_eq!(count(&entry.repeat(2)[..7]), None);
    assert_eq!(count(b""), None);
}

proptest! {
    #[test]
    fn decoding_arbitrary_bytes_never_panics(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
        if let Ok(frame) = decode(bytes.into()) {
            prop_assert_eq!(decode(encode_frame(&frame)), Ok(frame));
        }
    }
}
