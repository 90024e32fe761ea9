//! `FileStorage` on a healthy disk: locking, the cost of a commit, and the reclamation of space.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use greenroom::System;
use greenroom_protocols::journal::private_files::{IfExists, PartialFile};
use greenroom_protocols::journal::{
    FileStorage, JournalExt, JournalStore, Storage, WriteBatch, WriteOp, run_conformance_suite,
};
use greenroom_support::wait::Wait;
use tempfile::TempDir;

use super::power_loss::{key, read_all};
use crate::disk::{FaultyDisk, SEGMENT_BYTES};

const SEGMENT: usize = SEGMENT_BYTES as usize;

fn put(journal: u64, index: u64, length: usize) -> Vec<WriteOp> {
    vec![WriteOp::Put(key(journal, index), vec![7; length])]
}

fn refusal(path: &Path) -> String {
    let error = FileStorage::open(path).expect_err("the storage is refused");
    error.to_string()
}

#[test]
fn file_storage_passes_conformance_suite() {
    let dir = TempDir::new().unwrap();
    run_conformance_suite(|| FileStorage::open(dir.path().join("new/journals")).unwrap());
    let disk = FaultyDisk::new(1);
    run_conformance_suite(|| disk.open().unwrap());
}

#[cfg(unix)]
#[test]
fn files_are_private_in_a_directory_that_the_user_shares() {
    use std::os::unix::fs::PermissionsExt;

    let dir = TempDir::new().unwrap();
    let notes = dir.path().join("notes");
    fs::write(&notes, "not ours").unwrap();

    let paths = || {
        let files = fs::read_dir(dir.path()).unwrap();
        let files = files.map(|file| file.unwrap().path());
        files.chain([dir.path().to_owned()])
    };

    // The second round finds the storage as an earlier release has left it.
    for index in 0..2 {
        for path in paths() {
            fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
        }

        let mut storage = FileStorage::open(dir.path()).unwrap();
        storage.write(put(1, index, 10)).unwrap();

        let is_shared = |path: &_| fs::metadata(path).unwrap().permissions().mode() & 0o077 != 0;
        let shared: Vec<_> = paths().filter(is_shared).collect();
        assert_eq!(shared, [&notes, dir.path()]);
    }
}

#[test]
fn file_that_appears_while_another_is_written_is_kept() {
    let dir = TempDir::new().unwrap();
    let path = dir.path().join("backup");
    let partial = PartialFile::create(&path).unwrap();
    fs::write(&path, "first").unwrap();

    let error = partial.finish(IfExists::Fail).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::AlreadyExists);
    assert_eq!(fs::read_to_string(&path).unwrap(), "first");
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
}

#[test]
fn regular_file_is_refused() {
    let dir = TempDir::new().unwrap();
    let file = dir.path().join("journals");
    fs::write(&file, "data").unwrap();

    let error = refusal(&file);
    assert!(error.contains("it is a file, not a directory"), "{error}");
    assert_eq!(fs::read_dir(&dir).unwrap().count(), 1);
}

#[test]
fn newer_format_is_refused_and_left_untouched() {
    let dir = TempDir::new().unwrap();
    let mut storage = FileStorage::open(&dir).unwrap();
    storage.write(put(1, 1, 10)).unwrap();
    drop(storage);

    let paths = ["manifest", "0000000000000000.segment"].map(|name| dir.path().join(name));
    let mut manifest = fs::read(&paths[0]).unwrap();
    manifest[..16].copy_from_slice(b"greenroom wal 2\n");

    let (body, checksum) = manifest.split_last_chunk_mut().unwrap();
    *checksum = crc32c::crc32c(body).to_le_bytes();
    fs::write(&paths[0], manifest).unwrap();

    let contents = || paths.each_ref().map(|path| fs::read(path).unwrap());
    let before = contents();
    let error = refusal(dir.path());
    assert!(error.contains("newer release"), "{error}");
    assert!(contents() == before);
}

#[test]
fn one_writer_or_many_readers_open_a_storage() {
    let dir = TempDir::new().unwrap();
    FileStorage::open_read_only(&dir).unwrap_err();
    let mut writer = FileStorage::open(&dir).unwrap();
    writer.write(put(1, 1, 10)).unwrap();
    assert!(refusal(dir.path()).contains("already open"));

    FileStorage::open_read_only(&dir).unwrap_err();
    drop(writer);

    let segment = || fs::read(dir.path().join("0000000000000000.segment")).unwrap();
    let before = segment();

    for mut reader in [(); 2].map(|()| FileStorage::open_read_only(&dir).unwrap()) {
        assert!(refusal(dir.path()).contains("already open"));
        assert_eq!(read_all(&mut reader).len(), 1);
        let error = reader.write(put(1, 2, 10)).unwrap_err();
        assert_eq!(error.to_string(), "the storage is read-only");
    }

    assert!(segment() == before);
}

#[test]
fn corruption_while_open_is_reported_by_reads() {
    let dir = TempDir::new().unwrap();
    let mut storage = FileStorage::open(&dir).unwrap();
    storage.write(put(1, 1, 2_000)).unwrap();

    let segment = dir.path().join("0000000000000000.segment");
    let mut bytes = fs::read(&segment).unwrap();
    bytes[1_100] ^= 1;
    fs::write(&segment, bytes).unwrap();

    let error = storage.read(key(1, 1)..=key(1, 1), 0).unwrap_err();
    let location = format!("{} is corrupt at offset 1024", segment.display());
    assert!(error.to_string().starts_with(&location), "{error}");
}

#[test]
fn commit_syncs_once_and_rarely_extends_the_file() {
    let disk = FaultyDisk::new(1);
    let mut storage = FileStorage::with_directory(disk.clone(), 16 << 20).unwrap();
    storage.write(put(1, 0, 64)).unwrap();

    let syncs = disk.syncs();
    let size = disk.size();
    (0..100).for_each(|index| storage.write(put(1, index, 64)).unwrap());
    assert_eq!((disk.syncs(), disk.size()), (syncs + 100, size));
}

#[test]
fn compaction_bounds_the_size_in_small_steps() {
    let disk = FaultyDisk::new(1);
    let mut storage = disk.open().unwrap();

    // One journal never changes, while another one is a log that is trimmed.
    (0..200).for_each(|index| storage.write(put(1, index, 900)).unwrap());
    let live = disk.size();
    for index in 0..2_000 {
        let mut ops = put(2, index + 10, 400);
        ops.push(WriteOp::DeleteRange(key(2, 0)..=key(2, index)));
        let before = disk.size();
        storage.write(ops).unwrap();
        assert!(disk.size() <= before + 2 * SEGMENT, "a step is too large");
        assert!(disk.size() < 3 * live, "garbage accumulates");
    }

    drop(storage);
    assert_eq!(read_all(&mut disk.open().unwrap()).len(), 210);
}

#[test]
fn compaction_keeps_up_with_commits_larger_than_a_segment() {
    let disk = FaultyDisk::new(1);
    let mut storage = disk.open().unwrap();
    (0..400).for_each(|index| storage.write(put(1, index, 950)).unwrap());

    let live = disk.size() + 4 * SEGMENT;
    for _ in 0..100 {
        storage.write(put(2, 0, 4 * SEGMENT)).unwrap();
        assert!(disk.size() < 3 * live, "garbage accumulates");
    }

    drop(storage);
    assert_eq!(read_all(&mut disk.open().unwrap()).len(), 401);
}

#[tokio::test]
async fn idle_store_reclaims_space() {
    let system = System::new("shop");
    let disk = FaultyDisk::new(1);
    let store = JournalStore::open(&system, "journals", disk.open().unwrap());
    let journal = store.await.unwrap().journal("orders");
    for index in 0..100 {
        let mut batch = WriteBatch::default();
        batch.put(0, index, vec![7; SEGMENT]);
        batch.put(1, index, vec![8]);
        journal.write(batch).await.unwrap();
    }

    let mut batch = WriteBatch::default();
    batch.delete_range(0, ..);
    journal.write(batch).await.unwrap();

    let wait = Wait::up_to(Duration::from_secs(30)).every(Duration::from_millis(5));
    let is_reclaimed = async || disk.size() <= 5 * SEGMENT;
    wait.until(
        "the space is reclaimed without further writes",
        is_reclaimed,
    )
    .await;
    assert_eq!(journal.read_all(1).await.unwrap().len(), 100);

    system.shutdown().await.unwrap();
}
