//! [`Mortal`]: a disk whose process dies with one of its writes.

use std::ops::RangeInclusive;
use std::path::Path;
use std::process;
use std::thread;

use greenroom_protocols::journal::{Change, Place, RedbStorage, Storage, StorageError};

use super::signal::{Signal, signal};

/// Keeps records in a file, and has its process killed at this point, by a real SIGKILL: before the
/// first write, after it, before the second one, and so on.
pub struct Mortal {
    storage: RedbStorage,
    point: u64,
    death: Option<u64>,
}

impl Mortal {
    pub fn open(file: &Path, death: Option<u64>) -> Result<Self, StorageError> {
        Ok(Self {
            storage: RedbStorage::open(file)?,
            point: 0,
            death,
        })
    }

    fn pass(&mut self) {
        if self.death == Some(self.point) {
            signal(process::id(), Signal::KILL).expect("it can be killed");
            loop {
                thread::park();
            }
        }
        self.point += 1;
    }
}

impl Storage for Mortal {
    const BLOCKS: bool = true;

    fn write(&mut self, changes: Vec<Change>) -> Result<(), StorageError> {
        self.pass();
        self.storage.write(changes)?;
        self.pass();
        Ok(())
    }

    fn read(
        &mut self,
        places: RangeInclusive<Place>,
        bytes: usize,
    ) -> Result<Vec<(Place, Vec<u8>)>, StorageError> {
        self.storage.read(places, bytes)
    }
}

/// Which write that is, for people.
pub fn moment(point: u64) -> String {
    let when = if point.is_multiple_of(2) {
        "before"
    } else {
        "after"
    };
    format!("{when} write {}", point / 2 + 1)
}
