//! The released wire format of PBFT.

use greenroom_protocols_core::pbft::{Crypto, Message};
use greenroom_support::golden::{cbor, check, postcard, to_hex};

use super::host::Packet;
use super::{PbftConfig, SigningKey};

#[test]
fn packets_match_their_fixture() {
    check(
        "pbft@1",
        &[("message", cbor!(Packet)), ("payload", postcard!(Message))],
    );
}

/// A signature also covers some settings, so a changed default would invalidate the stored ones.
#[test]
fn signature_of_a_group_with_default_settings_is_the_released_one() {
    let key = |index| SigningKey::from_seed(&[index; 32]);
    let config = (0..4).fold(PbftConfig::new(key(0)), |config, index| {
        config.replica(format!("n{index}"), key(index).public_key())
    });
    let group = config.resolve("shop", "ledger", "n0").unwrap();
    let halves = group.keys.sign(b"vote").0.map(|half| to_hex(&half));
    assert_eq!(
        halves,
        [
            "1cc8481bfca92124f62c2d1fbbaf404fc86e81165f47feea7388567a928308b6",
            "22c5837cf402748ad13ad9003aa75a6cf2fbbe094181839d32f1511d6bc65409"
        ]
    );
}
