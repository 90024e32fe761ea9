//! Journals: durability of acknowledged writes and detection of corruption.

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
    let dir = tempfile::tempdir().expect("a temp dir is created");
    run_conformance_suite(|| RedbStorage::open(dir.path().join("journals")).expect("redb opens"));
}

#[test]
fn invalid_or_already_open_file_is_rejected() {
    let dir = tempfile::tempdir().expect("a temp dir is created");
    let path = dir.path().join("journals");
    std::fs::write(
        &path,
        "a shopping list, which is long enough to be a database",
    )
    .expect("the write succeeds");
    let error = RedbStorage::open(&path)
        .expect_err("the file is not a database")
        .to_string();
    assert!(!error.is_empty());
    std::fs::remove_file(&path).expect("the file exists");
    let _open = RedbStorage::open(&path).expect("the database opens");
    let error = RedbStorage::open(&path)
        .expect_err("the database is already open")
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
