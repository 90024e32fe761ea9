//! Damaged and hostile backups, and mistakes in a restore.

use crc32c::crc32c;
use greenroom::testkit;
use greenroom_durable::backup::{self, BackupError, Restore, verify};
use greenroom_protocols::journal::{JournalStore, MemoryDisk, MemoryStorage};
use greenroom_protocols::replicated_log::MemberKind;

use super::online::{name, open, put};

/// The size of the magic number and the version.
const HEADER: usize = 12;

/// Returns a backup of `count` records of `size` bytes.
fn sample(count: u64, size: usize) -> Vec<u8> {
    testkit::run(1, async |system| {
        let journals = open(&system, &MemoryDisk::default()).await;
        let mut bytes = Vec::new();

        for index in 0..count {
            put(&journals.journal("shop"), index, vec![7; size]).await;
        }

        let info = backup::write(&journals, &mut bytes).await;
        assert_eq!(info.expect("it succeeds").bytes, bytes.len() as u64);

        bytes
    })
}

/// Returns a backup that starts with a frame of `body`, which claims to have `length` bytes.
fn forge(length: u32, body: &[u8]) -> Vec<u8> {
    let length = length.to_le_bytes();
    let checksums = [&length[..], body].map(|bytes| crc32c(bytes).to_le_bytes());
    let header = b"GROOMBAK\x01\0\0\0";
    [header, &length[..], &checksums[0], body, &checksums[1]].concat()
}

#[test]
fn format_is_stable() {
    assert_eq!(sample(0, 0), forge(2, &[2, 0]));

    let put = [0, 9, 1, 2, 1, 7];
    let end = [2, 0];
    let mut bytes = forge(6, &put);
    bytes.extend(&forge(2, &end)[HEADER..][..10]);
    bytes.extend(crc32c(&[&put[..], &end].concat()).to_le_bytes());
    verify(&bytes[..]).unwrap();
}

#[test]
fn every_truncation_is_reported_with_its_position() {
    let bytes = sample(3, 20);
    for length in 0..bytes.len() {
        let error = verify(&bytes[..length]).unwrap_err();
        let is_located =
            matches!(error, BackupError::Truncated { offset } if offset == length as u64);
        assert!(is_located, "{length}: {error}");
    }
}

#[test]
fn every_bit_flip_is_reported_with_its_frame() {
    let bytes = sample(3, 20);
    let frame_size = sample(1, 20).len() - sample(0, 20).len();
    for bit in 0..bytes.len() * 8 {
        let mut bytes = bytes.clone();
        let position = bit / 8;
        bytes[position] ^= 1 << (bit % 8);

        match verify(&bytes[..]).unwrap_err() {
            BackupError::NotABackup => assert!(position < 8),
            BackupError::UnsupportedVersion(_) => assert!((8..HEADER).contains(&position)),
            BackupError::Corrupt { offset, .. } => {
                assert_eq!(offset as usize, position - (position - HEADER) % frame_size);
            }
            error => panic!("bit {bit}: {error}"),
        }
    }

    let without_first_frame = [&bytes[..HEADER], &bytes[HEADER + frame_size..]].concat();
    for bytes in [without_first_frame, bytes.repeat(2)] {
        let result = verify(&bytes[..]);
        assert!(matches!(result, Err(BackupError::Corrupt { .. })));
    }
}

#[test]
fn hostile_frames_with_valid_checksums_are_rejected() {
    for (bytes, expected) in [
        (forge(u32::MAX, b"short"), "longer than the limit"),
        (forge(1 << 30, b"short"), "truncated"),
        (forge(5, &[1, 9, 0, 5, 4]), "range is empty"),
        (forge(5, &[1, 0, 0, 0, 0]), "reserved"),
        (forge(6, &[2, 255, 255, 255, 255, 15]), "does not decode"),
    ] {
        let error = Restore::new(1, name("ann")).run(&bytes[..], &mut MemoryStorage::default());
        let error = error.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn no_node_starts_on_an_unfinished_restore() {
    let bytes = sample(10, 1 << 20);
    let mut storage = MemoryStorage::default();
    let error = Restore::new(1, name("ann")).run(&bytes[..bytes.len() - 1], &mut storage);
    assert!(matches!(error, Err(BackupError::Truncated { .. })));

    testkit::run(1, async |system| {
        let error = JournalStore::open(&system, "journals", storage).await;
        let error = format!("{:?}", error.unwrap_err());
        assert!(error.contains("unfinished restore"), "{error}");
    });
}

#[test]
fn invalid_restores_are_refused_before_anything_is_written() {
    let bytes = sample(1, 20);
    let mut storage = MemoryStorage::default();
    let with_voters = |voters: &[&str]| {
        let add = |restore: Restore, node: &&str| restore.member(name(node), MemberKind::Voter);
        voters.iter().fold(Restore::new(1, name("ann")), add)
    };

    let learner = with_voters(&[]).member(name("ann"), MemberKind::Learner);
    for (restore, expected) in [
        (Restore::new(0, name("ann")), "cluster ID 0 is too low"),
        (with_voters(&["bea"]), "ann is not a member"),
        (with_voters(&["ann", "bea"]), "must be odd"),
        (with_voters(&["ann", "ann"]), "listed twice"),
        (learner, "must be a voter"),
    ] {
        let error = restore.run(&bytes[..], &mut storage).unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
    }

    with_voters(&[]).run(&bytes[..], &mut storage).unwrap();
    let error = with_voters(&[]).run(&bytes[..], &mut storage);
    assert!(matches!(error, Err(BackupError::NotEmpty)));
}
