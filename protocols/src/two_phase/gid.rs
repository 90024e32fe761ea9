//! What PostgreSQL calls a prepared transaction: all that its participant has to find again.

use std::collections::BTreeSet;

use greenroom_protocols_core::two_phase::{PrepareInfo, Presumption};

use super::discovery::PartyName;
use super::{ParticipantRecord, TransactionId};

/// The most bytes of such a name.
const MAX_GID_LEN: usize = 199;

/// How the names of a participant's transactions begin.
pub(super) fn gid_prefix(participant: &str) -> String {
    format!("greenroom/{participant}/")
}

/// The name of a transaction, with as many of the other participants as there is room for: those it
/// can ask what has become of it.
pub(super) fn encode_gid(
    participant: &str,
    id: &TransactionId,
    info: &PrepareInfo<PartyName>,
) -> String {
    let presumption = match info.presumption {
        Presumption::Abort => 'a',
        Presumption::Commit => 'c',
    };
    let prefix = gid_prefix(participant);
    let mut gid = format!("{prefix}{id}/{}/{presumption}/", info.low_watermark);
    for other in &info.other_participants {
        if gid.len() + other.len() < MAX_GID_LEN {
            gid.push_str(other);
            gid.push(',');
        }
    }
    gid
}

/// What this participant has written so; `None` if somebody else has.
pub(super) fn decode_gid(participant: &str, gid: &str) -> Option<ParticipantRecord> {
    let mut parts = gid.strip_prefix(&gid_prefix(participant))?.split('/');
    let id = TransactionId {
        coordinator: parts.next()?.into(),
        epoch: parts.next()?.parse().ok()?,
        number: parts.next()?.parse().ok()?,
    };
    let low_watermark = parts.next()?.parse().ok()?;
    let presumption = match parts.next()? {
        "a" => Presumption::Abort,
        "c" => Presumption::Commit,
        _ => return None,
    };
    let others = parts.next()?.split(',').filter(|name| !name.is_empty());
    let others: BTreeSet<PartyName> = others.map(PartyName::from).collect();
    let info = PrepareInfo {
        low_watermark,
        conflict_retries: 0,
        presumption,
        other_participants: others,
    };
    Some(ParticipantRecord::Prepared(id, info))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gid_with_longest_names_fits_one_other_participant() {
        let name = |letter: &str| -> PartyName { letter.repeat(40).into() };
        let id = TransactionId {
            coordinator: name("c"),
            epoch: u64::MAX,
            number: u64::MAX,
        };
        let info = PrepareInfo {
            low_watermark: u64::MAX,
            conflict_retries: 0,
            presumption: Presumption::Commit,
            other_participants: [name("x"), name("y")].into(),
        };
        let gid = encode_gid(&name("p"), &id, &info);
        assert!(gid.len() <= MAX_GID_LEN, "{gid}");
        let others = [name("x")].into();
        let record = ParticipantRecord::Prepared(
            id,
            PrepareInfo {
                other_participants: others,
                ..info
            },
        );
        assert_eq!(decode_gid(&name("p"), &gid), Some(record));
        assert_eq!(decode_gid("p", &gid), None);
    }
}
