//! `FileStorage` under disk faults, compared with `MemoryStorage` as the model.

use greenroom::testkit::for_seeds;
use greenroom_protocols::journal::{MemoryStorage, RecordKey, Storage, WriteOp};
use greenroom_support::effort;
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};

use crate::disk::{FaultyDisk, Files, SECTOR, SEGMENT_BYTES};

type Records = Vec<(RecordKey, Vec<u8>)>;

pub(super) const fn key(journal: u64, index: u64) -> RecordKey {
    RecordKey {
        journal,
        keyspace: 0,
        index,
    }
}

pub(super) fn read_all(storage: &mut impl Storage) -> Records {
    let records = storage.read(key(0, 0)..=key(u64::MAX, 0), usize::MAX);
    records.expect("the read succeeds")
}

/// Returns a few operations. Journal 0 rarely changes, so compaction has to copy its records.
fn random_batch(rng: &mut ChaCha8Rng) -> Vec<WriteOp> {
    let count = rng.next_u64() % 4;
    let mut below = |limit: u64| rng.next_u64() % limit;
    let op = |_| {
        let journal = below(20).div_ceil(10);
        let index = below(8);
        if below(5) == 0 {
            let last = key(journal + below(8) / 7, index + below(4));
            return WriteOp::DeleteRange(key(journal, index)..=last);
        }

        // A record of 470 bytes fills a sector exactly, as does one of 444 with an empty one.
        let length = [0, 444, 470, below(40), below(40), below(3_000)][below(6) as usize];
        // Zeros in a record must not be mistaken for unwritten sectors.
        let byte = below(2) * below(256);
        WriteOp::Put(key(journal, index), vec![byte as u8; length as usize])
    };

    (0..count).map(op).collect()
}

/// A disk, and the records that it must contain.
struct Run {
    disk: FaultyDisk,
    rng: ChaCha8Rng,
    model: MemoryStorage,
    /// The batch whose write has failed, and which may have been applied.
    in_doubt: Vec<WriteOp>,
}

impl Run {
    fn new(seed: u64, disk_seed: u64) -> Self {
        Self {
            disk: FaultyDisk::new(disk_seed),
            rng: ChaCha8Rng::seed_from_u64(seed),
            model: MemoryStorage::default(),
            in_doubt: Vec::new(),
        }
    }

    /// Opens and checks the storage, and writes `count` batches. Returns `false` if the disk fails.
    fn write(&mut self, count: usize) -> bool {
        let mut storage = match self.disk.open() {
            Ok(storage) => storage,
            Err(error) => {
                assert!(error.to_string().contains("simulated"), "{error}");
                return false;
            }
        };

        let recovered = read_all(&mut storage);
        let in_doubt = std::mem::take(&mut self.in_doubt);
        if recovered != read_all(&mut self.model) {
            self.model.write(in_doubt).expect("the model accepts it");
        }

        let expected = read_all(&mut self.model);
        assert!(recovered == expected, "a batch was lost, torn or revived");

        for _ in 0..count {
            let batch = random_batch(&mut self.rng);
            if storage.write(batch.clone()).is_err() {
                self.in_doubt = batch;
                return false;
            }

            self.model.write(batch).expect("the model accepts it");
        }

        assert!(read_all(&mut storage) == read_all(&mut self.model));
        true
    }
}

#[test]
fn acknowledged_batches_survive_power_loss_at_every_point() {
    for_seeds(effort::seeds(0..2), |seed| {
        for point in 0.. {
            let mut run = Run::new(seed, point);
            run.disk.fail_after(point);
            let is_complete = run.write(70);
            let oldest = run.disk.files().into_keys().next();
            run.disk.power_on();
            assert!(run.write(3) && run.write(0));

            if is_complete {
                assert_ne!(oldest.unwrap(), FIRST_SEGMENT, "nothing was compacted");
                break;
            }
        }
    });
}

#[test]
fn storage_matches_its_model_across_crashes_and_compaction() {
    for_seeds(effort::seeds(0..20), |seed| {
        let mut run = Run::new(seed, seed);
        for _ in 0..100 {
            // Many crashes interrupt the recovery from the previous one.
            let limit = [12, 12, 200][run.rng.next_u32() as usize % 3];
            run.disk.fail_after(run.rng.next_u64() % limit);
            run.write(40);

            // After a crash of only the process, unsynced writes are still in the cache.
            if !run.rng.next_u32().is_multiple_of(3) {
                run.disk.power_on();
            }
            assert!(run.disk.size() < 12 * SEGMENT_BYTES as usize);
        }

        run.disk.power_on();
        assert!(run.write(0));
    });
}

const FIRST_SEGMENT: &str = "0000000000000000.segment";

/// Returns the files after a crash of the process, and their records. The last commit is three
/// sectors of mostly zeros.
fn crashed_files() -> (Files, Records) {
    let disk = FaultyDisk::new(1);
    let mut storage = disk.open().expect("the storage opens");
    for index in 0..14 {
        let put = WriteOp::Put(key(1, index), vec![0; 1_200]);
        storage.write(vec![put]).expect("the write succeeds");
    }

    (disk.files(), read_all(&mut storage))
}

/// Returns `files` as after a power loss in which no update of the manifest reached the disk.
fn with_stale_manifest(mut files: Files) -> Files {
    let empty = FaultyDisk::new(1);
    empty.open().expect("the storage opens");
    files.extend(empty.files());
    files
}

/// Applies `damage` to the file `name`, and returns the error with which each open fails.
fn refusal(files: &Files, name: &str, damage: impl FnOnce(&mut Vec<u8>)) -> String {
    let mut files = files.clone();
    damage(files.get_mut(name).expect("the file exists"));
    let disk = FaultyDisk::with_files(1, files.clone());
    let error = disk.open().expect_err("the damage is detected");
    assert!(disk.files() == files, "a repair has hidden the damage");

    error.to_string()
}

/// Returns the offsets of the sectors that are not all zeros.
fn written_sectors(content: &[u8]) -> impl Iterator<Item = usize> {
    let offsets = (0..content.len()).step_by(SECTOR);
    offsets.filter(|offset| content[*offset..][..SECTOR] != [0; SECTOR])
}

/// Mistaking corruption for a torn write would silently lose acknowledged data.
#[test]
fn bit_flip_is_reported_with_its_location() {
    let (files, _) = crashed_files();
    for files in [files.clone(), with_stale_manifest(files)] {
        for (name, content) in &files {
            for sector in written_sectors(content) {
                for byte in (0..40).chain(500..SECTOR) {
                    let error = refusal(&files, name, |bytes| {
                        bytes[sector + byte] ^= 1 << (byte % 8)
                    });
                    let location = format!("{name} is corrupt at offset {sector}:");
                    assert!(error.contains(&location), "{error}");
                }
            }
        }
    }
}

#[test]
fn lost_sectors_and_files_are_reported() {
    let (files, _) = crashed_files();
    assert_eq!(files.len(), 4);

    for (name, content) in &files {
        for sector in written_sectors(content) {
            let errors = [
                refusal(&files, name, |bytes| bytes[sector..][..SECTOR].fill(0)),
                refusal(&files, name, |bytes| bytes[sector..].fill(0)),
                refusal(&files, name, |bytes| bytes.truncate(sector)),
                refusal(&files, name, |bytes| bytes.truncate(sector + 100)),
            ];

            for error in errors {
                assert!(error.contains(&format!("{name} is corrupt")), "{error}");
            }
        }

        let mut files = files.clone();
        files.remove(name);
        let error = FaultyDisk::with_files(1, files).open().unwrap_err();
        assert!(error.to_string().contains(name), "{error}");
    }

    let misdirected = refusal(&files, FIRST_SEGMENT, |bytes| {
        bytes.copy_within(512..1024, 2048)
    });
    assert!(misdirected.contains("offset 2048"), "{misdirected}");
}

#[test]
fn only_the_last_commit_can_be_torn() {
    let (files, records) = crashed_files();
    let files = with_stale_manifest(files);
    let newest = files.keys().nth(2).unwrap();
    for sector in 0..3 {
        let zero = |bytes: &mut Vec<u8>| bytes[sector * SECTOR..][..SECTOR].fill(0);
        let error = refusal(&files, newest, zero);
        assert!(error.contains("acknowledged commit is zeroed"), "{error}");
    }

    for lost in 1..8 {
        let mut files = files.clone();
        let last_commit = files.get_mut(newest).unwrap()[3 * SECTOR..].chunks_mut(SECTOR);
        for (_, sector) in (0..3).zip(last_commit).filter(|(i, _)| lost >> i & 1 == 1) {
            sector.fill(0);
        }

        let mut storage = FaultyDisk::with_files(1, files).open().unwrap();
        assert!(read_all(&mut storage) == records[..13]);
    }
}

/// Fuzzes the decoder with sectors that are malformed, but whose checksums are correct.
#[test]
fn malformed_sectors_cause_no_panic() {
    let mut run = Run::new(1, 1);
    assert!(run.write(30));

    let files = run.disk.files();
    for_seeds(0..2_000, |seed| {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let mut below = |limit: usize| rng.next_u64() as usize % limit;
        let mut files = files.clone();
        let position = below(files.len());
        let (name, content) = files.iter_mut().nth(position).unwrap();
        let number = below(content.len() / SECTOR);

        let (body, checksum) = content[number * SECTOR..][..SECTOR].split_at_mut(SECTOR - 4);
        let start = below(70);
        let length = 1 + below(8);
        body[start..][..length].fill([0, 1, 2, 255, below(256) as u8][below(5)]);

        let first = u32::from_str_radix(name.trim_end_matches(".segment"), 16).unwrap_or(0);
        checksum.copy_from_slice(&crc32c::crc32c_append(first + number as u32, body).to_le_bytes());

        if let Ok(mut storage) = FaultyDisk::with_files(seed, files).open() {
            read_all(&mut storage);
            storage.write(random_batch(&mut rng)).unwrap();
        }
    });
}

#[test]
fn full_disk_fails_writes_and_keeps_acknowledged_records() {
    for_seeds(0..60, |seed| {
        let mut run = Run::new(seed, seed);
        run.disk.set_capacity(SECTOR + seed as usize % 60 * 300);
        assert!(!run.write(1_000), "the disk never filled up");
        assert!(run.write(0), "the storage must open on a full disk");

        run.disk.set_capacity(usize::MAX);
        assert!(run.write(20) && run.write(0));
    });
}

#[test]
fn failed_write_refuses_all_later_writes() {
    let disk = FaultyDisk::new(1);
    let mut storage = disk.open().unwrap();
    let put = || vec![WriteOp::Put(key(1, 1), vec![7; 2_000])];
    disk.set_capacity(2_000);

    let error = storage.write(put()).unwrap_err();
    assert!(error.to_string().contains(FIRST_SEGMENT), "{error}");

    disk.set_capacity(usize::MAX);
    assert_eq!(storage.write(put()), Err(error));
}
