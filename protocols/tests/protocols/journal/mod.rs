//! Journals: what was acknowledged is there again, and what is damaged is found.

mod corruption;
mod group_commit;
#[cfg(feature = "postgres")]
mod postgres;
mod power_loss;

use greenroom::testkit;
use greenroom_protocols::journal::{
    JournalError, JournalStore, MemoryDisk, MemoryStorage, RedbStorage, run_conformance_suite,
};

#[test]
fn memory_storage_passes_conformance_suite() {
    let disk = MemoryDisk::default();
    run_conformance_suite(|| MemoryStorage::with_disk(&disk));
}

#[test]
fn redb_storage_passes_conformance_suite() {
    let dir = tempfile::tempdir().expect("a folder");
    run_conformance_suite(|| RedbStorage::open(dir.path().join("journals")).expect("it opens"));
}

#[test]
fn invalid_or_already_open_file_is_rejected() {
    let dir = tempfile::tempdir().expect("a folder");
    let path = dir.path().join("journals");
    std::fs::write(
        &path,
        "a shopping list, which is long enough to be a database",
    )
    .expect("it is written");
    let error = RedbStorage::open(&path)
        .expect_err("it is none")
        .to_string();
    assert!(!error.is_empty());
    std::fs::remove_file(&path).expect("it is there");
    let _open = RedbStorage::open(&path).expect("it opens");
    let error = RedbStorage::open(&path)
        .expect_err("it is open")
        .to_string();
    assert!(error.contains("already open"), "{error}");
}

#[test]
fn journal_is_claimed_once_and_keeps_its_owner() {
    testkit::run(1, async |system| {
        let store = JournalStore::open(&system, "journals", MemoryStorage::default())
            .await
            .unwrap();
        let claim = async |owner| store.journal("accounts").claim(owner).await;
        let is_refused =
            |result| matches!(result, Err(JournalError::Claimed { owner, .. }) if owner == "north");
        let (first, concurrent) = futures::future::join(claim("north"), claim("south")).await;
        assert!(is_refused(concurrent) && is_refused(claim("north").await));
        drop(first.unwrap());
        assert!(is_refused(claim("south").await));
        claim("north").await.unwrap();
    });
}
