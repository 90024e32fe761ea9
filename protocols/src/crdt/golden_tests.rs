//! The released wire format of the replicator.

use greenroom_machine::NodeName;
use greenroom_protocols_core::crdt::replicator::{Message, Record};
use greenroom_support::golden::{cbor, check, postcard};

use super::host::Packet;
use super::{GCounter, GSet, LwwRegister, MvRegister, OrMap, OrSet, PnCounter};

#[test]
fn packets_match_their_fixture() {
    check(
        "replicator@1",
        &[
            ("message", cbor!(Packet)),
            ("payload", postcard!((NodeName, Message))),
        ],
    );
}

#[test]
fn records_match_their_fixture() {
    check(
        "replicator@1.records",
        &[
            ("record", cbor!(Record<String, GCounter>)),
            ("pn-counter", cbor!(PnCounter)),
            ("g-set", cbor!(GSet<String>)),
            ("lww-register", cbor!(LwwRegister<String>)),
            ("mv-register", cbor!(MvRegister<String>)),
            ("or-set", cbor!(OrSet<String>)),
            ("or-map", cbor!(OrMap<String, OrSet<String>>)),
        ],
    );
}
