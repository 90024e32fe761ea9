//! The bytes of frames are those that `docs/wire.md` has.

use std::num::NonZeroU64;

use bytes::{Bytes, BytesMut};
use greenroom_machine::NodeEpoch;
use proptest::prelude::*;

use super::*;
use crate::remote::link::flow::{Amount, Grant, MOST, Place};
use crate::remote::session::{Frame, Hello, Identity, Refusal, Resume, Versions};

const PAGE: &str = include_str!("../../../../docs/wire.md");

fn bytes_of(frame: &Frame<Parcel>) -> Bytes {
    let mut bytes = BytesMut::new();
    encode(frame, &mut bytes);
    bytes.freeze()
}

fn hello() -> Hello {
    Hello {
        who: Identity {
            versions: Versions {
                oldest: 1,
                newest: 1,
            },
            cluster: "shop".into(),
            name: "shop-1".parse().expect("a name"),
            epoch: NodeEpoch::begin(1_000, 0, 7),
        },
        association: 300,
        resume: Some(Resume {
            association: 5,
            taken: 128,
        }),
    }
}

/// One frame of each kind, by the name that the page has for it.
fn frames() -> Vec<(&'static str, Frame<Parcel>)> {
    let to = Handle {
        number: 3,
        key: 200,
    };
    let parcel =
        |head, body: &'static [u8]| Frame::Parcel(Parcel::new(head, Bytes::from_static(body)));
    let messages = |place, waited, beside| {
        let mut bundle = Vec::new();
        for body in [b"hi", b"ho"] {
            Packed { beside, body }.pack(&mut bundle);
        }
        Frame::Parcel(Parcel::new(
            Head::Messages { to, place, waited },
            bundle.into(),
        ))
    };
    let asked = Beside {
        reply: NonZeroU64::new(9),
        within: NonZeroU64::new(5_000_000),
        class: parcel::Class::Critical,
    };
    let grant = Grant {
        limit: Amount {
            messages: 64,
            bytes: 1 << 20,
        },
        handled: 5,
    };
    vec![
        ("hello", Frame::Hello(hello())),
        ("refused", Frame::Refused(Refusal::Name(hello().who.name))),
        ("tells", messages(Place::One, 0, None)),
        ("asks", messages(Place::Last, 100, Some(asked))),
        ("answer", parcel(Head::Answer(9), b"ok")),
        ("granted", parcel(Head::Granted(to, grant), b"")),
        ("ended", parcel(Head::Ended(to), b"")),
        ("watch", parcel(Head::Watch(to), b"")),
        (
            "returned",
            parcel(
                Head::Returned(
                    to,
                    Returned {
                        read: 2,
                        written: 1,
                    },
                ),
                b"",
            ),
        ),
        ("part", parcel(Head::Part(To::Answer(9)), b"ok")),
        ("stop", parcel(Head::Stop(to, Stop::Kill), b"")),
        ("unread", parcel(Head::Unread, b"no")),
        ("taken", Frame::Taken(128)),
        ("alive", Frame::Alive),
        ("bye", Frame::Bye),
        ("rest", Frame::Rest),
    ]
}

#[test]
fn bytes_are_those_of_the_page() {
    let rows = frames().into_iter().map(|(name, frame)| {
        let bytes = bytes_of(&frame);
        assert_eq!(decode(bytes.clone()), Ok(frame));
        let hex: Vec<_> = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        format!("| {name} | `{}` |", hex.join(" "))
    });
    let missing: Vec<_> = rows.filter(|row| !PAGE.contains(row)).collect();
    let missing = missing.join("\n");
    assert_eq!(missing, "", "rows that docs/wire.md does not have");
}

#[test]
fn a_newer_version_may_say_more() {
    let mut bytes = bytes_of(&Frame::Hello(hello())).to_vec();
    bytes.extend([1, 2, 3]);
    assert_eq!(decode(bytes.into()), Ok(Frame::Hello(hello())));
}

#[test]
fn what_is_no_frame_is_told_why() {
    let says = |bytes: &'static [u8]| decode(Bytes::from_static(bytes)).unwrap_err().to_string();
    assert!(says(b"").starts_with("no frame begins so"));
    assert!(says(b"GET / HTTP/1.1").starts_with("no frame begins so"));
    assert_eq!(
        says(&[1, 2, 2, b'a', b'_']),
        "a node can't be named \"a_\": '_' is neither a to z, a digit nor a hyphen"
    );
}

#[test]
fn a_bundle_has_whole_messages_and_no_more_than_there_can_be_places() {
    let count = |bundle: &[u8]| measure(bundle).map(|amount| amount.messages);
    let (tell, most) = (b"\0\x02hi", MOST as usize);
    assert_eq!(count(&tell.repeat(most)), Some(MOST));
    assert_eq!(count(&tell.repeat(most + 1)), None);
    assert_eq!(count(&tell.repeat(2)[..7]), None);
    assert_eq!(count(b""), None);
}

proptest! {
    #[test]
    fn no_bytes_make_it_panic(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
        if let Ok(frame) = decode(bytes.into()) {
            prop_assert_eq!(decode(bytes_of(&frame)), Ok(frame));
        }
    }
}
