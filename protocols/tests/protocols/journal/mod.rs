//! Journals: durability of acknowledged writes and detection of corruption.

mod corruption;
mod file_storage;
mod group_commit;
mod power_loss;

use greenroom::testkit;
use greenroom_protocols::journal::{
    JournalError, JournalExt, JournalStore, MemoryDisk, MemoryStorage, run_conformance_suite,
};

#[test]
fn memory_storage_passes_conformance_suite() {
    let disk = MemoryDisk::default();
    run_conformance_suite(|| MemoryStorage::with_disk(&disk));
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
