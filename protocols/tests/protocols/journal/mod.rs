//! Journals: what was acknowledged is there again, and what is damaged is found.

mod damage;
#[cfg(feature = "postgres")]
mod postgres;
mod power;
mod together;

use greenroom::testkit;
use greenroom_protocols::journal::{
    Disk, JournalError, Journals, MemoryStorage, RedbStorage, conforms,
};

#[test]
fn memory_conforms() {
    let disk = Disk::default();
    conforms(|| MemoryStorage::on(&disk));
}

#[test]
fn a_file_conforms() {
    let folder = tempfile::tempdir().expect("a folder");
    conforms(|| RedbStorage::open(folder.path().join("journals")).expect("it opens"));
}

#[test]
fn a_file_that_is_no_journal_or_open_already_is_refused() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("journals");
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
fn a_journal_is_claimed_once_and_keeps_its_owner() {
    testkit::run(1, async |system| {
        let journals = Journals::open(&system, "journals", MemoryStorage::default())
            .await
            .unwrap();
        let claim = async |owner| journals.journal("accounts").claim(owner).await;
        let is_refused =
            |result| matches!(result, Err(JournalError::Claimed { owner, .. }) if owner == "north");
        let (first, concurrent) = futures::future::join(claim("north"), claim("south")).await;
        assert!(is_refused(concurrent) && is_refused(claim("north").await));
        drop(first.unwrap());
        assert!(is_refused(claim("south").await));
        claim("north").await.unwrap();
    });
}
