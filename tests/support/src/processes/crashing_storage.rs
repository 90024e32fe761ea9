//! [`CrashingStorage`]: storage that kills its process before or after a chosen write.

use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::process;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use greenroom::journal::{FileStorage, RecordKey, Storage, StorageError, WriteOp};

use super::signal::{Signal, send_signal};

/// File-backed storage that sends SIGKILL to its own process at the crash point `crash_at`. Point 0
/// is before the first write, 1 is after it, 2 is before the second write, and so on.
pub struct CrashingStorage {
    storage: FileStorage,
    next_crash_point: u64,
    crash_at: Option<u64>,
    is_counting: Arc<AtomicBool>,
}

impl CrashingStorage {
    pub fn open(directory: &Path, crash_at: Option<u64>) -> Result<Self, StorageError> {
        Ok(Self {
            storage: FileStorage::open(directory)?,
            next_crash_point: 0,
            crash_at,
            is_counting: Arc::new(AtomicBool::new(true)),
        })
    }

    /// Ignores all writes until the returned function is called.
    pub fn pause(&self) -> impl FnOnce() + use<> {
        let is_counting = Arc::clone(&self.is_counting);
        is_counting.store(false, Ordering::Relaxed);
        move || is_counting.store(true, Ordering::Relaxed)
    }

    fn crash_point(&mut self) {
        if !self.is_counting.load(Ordering::Relaxed) {
            return;
        }
        if self.crash_at == Some(self.next_crash_point) {
            send_signal(process::id(), Signal::KILL).expect("send SIGKILL to this process");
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

    fn directory(&self) -> Option<PathBuf> {
        self.storage.directory()
    }

    fn read(
        &mut self,
        keys: RangeInclusive<RecordKey>,
        max_bytes: usize,
    ) -> Result<Vec<(RecordKey, Vec<u8>)>, StorageError> {
        self.storage.read(keys, max_bytes)
    }
}

/// Formats a crash point for display, for example as `before write 1`.
pub fn describe_crash_point(point: u64) -> String {
    let when = if point.is_multiple_of(2) {
        "before"
    } else {
        "after"
    };
    format!("{when} write {}", point / 2 + 1)
}
