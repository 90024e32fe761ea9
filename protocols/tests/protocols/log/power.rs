//! Nodes that lose their power: what was not synced is lost there, in part or torn.

use std::ops::RangeInclusive;

use greenroom::testkit::{for_seeds, run_cluster};
use greenroom_protocols::journal::{Change, Place, RedbStorage, Storage, StorageError};
use redb::Database;

use super::members::{Command, Medium, Members, NODES, Registers};
use crate::disk::Cached;

/// A file on such a disk. It is in memory, so that nobody has to wait for it in real time.
pub(crate) struct Quick(RedbStorage);

impl Storage for Quick {
    const BLOCKS: bool = false;

    fn write(&mut self, changes: Vec<Change>) -> Result<(), StorageError> {
        self.0.write(changes)
    }

    fn read(
        &mut self,
        places: RangeInclusive<Place>,
        bytes: usize,
    ) -> Result<Vec<(Place, Vec<u8>)>, StorageError> {
        self.0.read(places, bytes)
    }
}

impl Default for Cached {
    fn default() -> Self {
        Self::new(1)
    }
}

impl Medium for Cached {
    type Storage = Quick;

    fn storage(&self) -> Quick {
        let database = Database::builder().create_with_backend(self.clone());
        let storage = RedbStorage::with(database.expect("it opens"));
        Quick(storage.expect("nothing is damaged"))
    }
}

#[test]
fn what_was_acknowledged_outlasts_the_power_of_each_node() {
    for_seeds(0..4, |seed| {
        run_cluster(seed, async |cluster| {
            let members: Members<Registers, Cached> = Members::start(cluster).await;
            let (mut done, mut unknown) = (0, 0);
            for round in 0..12 {
                let name = NODES[(seed + round) as usize % 3];
                members.disk(name).fail_soon();
                for number in 0..40 {
                    let log = members.of(NODES[number % 3]);
                    match log.propose(&Command::Add(1, 1)).await {
                        Ok(sum) => {
                            assert!((done + 1..=done + unknown + 1).contains(&sum));
                            done += 1;
                        }
                        Err(_) => unknown += 1,
                    }
                }
                cluster.kill(name);
                members.disk(name).power_on();
                cluster.restart(name).await;
            }
            let found = members.of("ann").read(|it| it.value(1)).await;
            let found = found.expect("it goes on");
            assert!(
                (done..=done + unknown).contains(&found),
                "{found} of {done}"
            );
            assert!(done > 200 && unknown > 0, "{done} and {unknown}");
        });
    });
}
