//! [`CrashingStorage`]: a disk whose process dies with one of its writes.

use std::ops::RangeInclusive;
use std::path::Path;
use std::process;
use std::thread;

use greenroom_protocols::journal::{RecordKey, RedbStorage, Storage, StorageError, WriteOp};

use super::signal::{Signal, send_signal};

/// Keeps records in a file, and has its process killed at this point, by a real SIGKILL: before the
/// first write, after it, before the second one, and so on.
pub struct CrashingStorage {
    storage: RedbStorage,
    next_crash_point: u64,
    crash_at: Option<u64>,
}

impl CrashingStorage {
    pub fn open(file: &Path, crash_at: Option<u64>) -> Result<Self, StorageError> {
        Ok(Self {
            storage: RedbStorage::open(file)?,
            next_crash_point: 0,
            crash_at,
        })
    }

    fn crash_point(&mut self) {
        if self.crash_at == Some(self.next_crash_point) {
            send_signal(process::id(), Signal::KILL).expect("it can be killed");
            loop {
                thread::park();
            }
        }
        self.next_crash_point += 1;
    }
}

impl Storage for CrashingStorage {
    const BLOCKING: bool = true;

    fn write(&mut self, ops: Vec<WriteOp>) -> Result<(), StorageError> {
        self.crash_point();
        self.storage.write(ops)?;
        self.crash_point();
        Ok(())
    }

    fn read(
        &mut self,
        keys: RangeInclusive<RecordKey>,
        max_bytes: usize,
    ) -> Result<Vec<(RecordKey, Vec<u8>)>, StorageError> {
        self.storage.read(keys, max_bytes)
    }
}

/// Which write that is, for people.
pub fn describe_crash_point(point: u64) -> String {
    let when = if point.is_multiple_of(2) {
        "before"
    } else {
        "after"
    };
    format!("{when} write {}", point / 2 + 1)
}
