//! The released wire format of the batches that replicators send in chunks.

use super::message::Batch;

/// It is not in `tests/golden`, because the checker of those files links `serde_json`, whose
/// `PartialEq` implementations break type inference in the tests of this crate.
const FIXTURE: &[u8] = b"\x02\x02\x01\x02\x01\x03\x81\xe4\x97\xd0\x12";

#[test]
fn batches_match_their_fixture() {
    let batch: Batch = postcard::from_bytes(FIXTURE).unwrap();
    let text = "Batch { records: [[1, 2], [3]], sync: 5000000001 }";
    assert_eq!(format!("{batch:?}"), text);
    assert_eq!(batch.encode(), FIXTURE);
}
