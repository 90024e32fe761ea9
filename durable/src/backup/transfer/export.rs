//! [`Export`]: writes the data of a stopped cluster to a file.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::PathBuf;

use greenroom::Failure;
#[cfg(feature = "postgres")]
use greenroom_protocols::internal::ExportedLog;
use greenroom_protocols::internal::{OfflineStore, StoppedReplica};
#[cfg(feature = "postgres")]
use greenroom_protocols::journal::{MemoryDisk, MemoryStorage};
use greenroom_protocols::journal::{RecordKey, Storage};
#[cfg(feature = "postgres")]
use greenroom_protocols::postgres::{Postgres, ShardRange};

use super::file::{Frame, Progress, Start, Tally, Writer, check_complete};
use crate::migration::ShardMigrations;
#[cfg(feature = "postgres")]
use crate::store::BulkDatabases;
use crate::store::EntityStoreState;
use crate::store::bulk::BulkRead;
use crate::store::record_kind::passes;

/// The settings of an export.
#[derive(Debug, Default)]
pub struct Export {
    /// A random number.
    pub id: u64,
    /// The ID of the cluster, unless its database has that.
    pub cluster_id: u8,
    /// The log of the embedded entity store.
    pub entity_log: &'static str,
    /// The journals and entity types that only describe the old cluster.
    pub omitted: Vec<&'static str>,
    /// A description of other data that the caller has found.
    pub left_behind: Vec<String>,
    /// Whether the export may lack the journals that cannot be moved.
    pub leaves_journals: bool,
    /// A directory for temporary files.
    pub scratch: PathBuf,
    /// The databases that have the entities instead of the log, in the order of their shards.
    #[cfg(feature = "postgres")]
    pub databases: Vec<(Postgres, ShardRange)>,
    /// The ID that the databases must have, if it is known.
    #[cfg(feature = "postgres")]
    pub store_id: Option<String>,
    /// The logs that the caller has read from etcd.
    #[cfg(feature = "postgres")]
    pub logs: Vec<ExportedLog>,
}

/// A journal to copy.
struct Selected {
    name: String,
    /// The position of the storage that has its most recent copy.
    voter: usize,
}

impl Export {
    /// Reads the replicated storages of a majority of the `voters`, and writes `file`. Blocks the
    /// calling thread.
    ///
    /// # Errors
    ///
    /// Fails if the data is damaged, in use, possibly out of date, or cannot all be moved.
    pub fn run(
        self,
        voters: &mut [impl Storage],
        file: &mut dyn Write,
        progress: &Progress<'_>,
    ) -> Result<(), Failure> {
        let mut stores = voters
            .iter_mut()
            .map(OfflineStore::open)
            .collect::<Result<Vec<_>, _>>()?;
        self.export(&mut stores, &mut Writer::new(file), progress)
    }

    fn export(
        #[cfg_attr(not(feature = "postgres"), allow(unused_mut))] mut self,
        voters: &mut [OfflineStore<'_>],
        writer: &mut Writer<'_>,
        progress: &Progress<'_>,
    ) -> Result<(), Failure> {
        #[cfg(feature = "postgres")]
        if let Some((_, last)) = self.databases.last() {
            let mut source =
                BulkDatabases::export(&self.databases, last.end(), self.store_id.clone())?;
            self.cluster_id = source.cluster_id()?.unwrap_or(self.cluster_id);

            if source.has_journals()? {
                let journals = "the journals of single nodes, in the table greenroom_journal";
                self.left_behind.push(journals.to_owned());
            }

            self.logs.extend(source.logs()?);
            if voters.is_empty() {
                self.write_external_logs(writer)?;
            } else if let Some(log) = self.logs.first() {
                return Err(Failure::message(format!(
                    "the database has the log {:?}, so its cluster has not always run on these \
                     voters; export with the old configuration",
                    log.name
                )));
            } else {
                self.write_journals(voters, writer)?;
            }

            self.write_types(&mut source, writer, progress)?;
            source.check_unchanged(&self.databases)?;
            return writer.push(&Frame::End);
        }

        let (voter, replica) = most_recent(voters, self.entity_log)?
            .ok_or("this node stores no entities; export on a voter")?;
        let mut source: EntityStoreState = replica.load(&mut voters[voter], &self.scratch)?;

        self.write_journals(voters, writer)?;
        self.write_types(&mut source, writer, progress)?;
        writer.push(&Frame::End)
    }

    /// Writes the logs of a cluster without voters as the journals of a single one.
    #[cfg(feature = "postgres")]
    fn write_external_logs(&self, writer: &mut Writer<'_>) -> Result<(), Failure> {
        let mut storage = MemoryStorage::with_disk(&MemoryDisk::default());
        let mut voter = OfflineStore::open(&mut storage)?;

        let mut names = std::collections::BTreeSet::new();
        for log in &self.logs {
            let name = &log.name;
            if !names.insert(name) {
                return Err(Failure::message(format!(
                    "etcd and PostgreSQL both have the log {name:?}, because some nodes ran \
                     without `postgres.url`; delete the keys of the one in etcd if it is obsolete"
                )));
            }

            log.write(&mut voter, self.id)
                .map_err(|error| format!("the log {name:?}: {error:#}"))?;
        }

        self.write_journals(&mut [voter], writer)
    }

    /// Returns the journals to copy by their IDs, and adds the others to `left_behind`.
    fn select_journals(
        &self,
        voters: &mut [OfflineStore<'_>],
        left_behind: &mut Vec<String>,
    ) -> Result<BTreeMap<u64, Selected>, Failure> {
        let mut found = BTreeMap::new();
        for store in &mut *voters {
            let mut id = 0;
            while let Some(journal) = store.next_journal(id)? {
                id = journal.id;
                found.insert(id, journal);
            }
        }

        for name in self.omitted.iter().chain([&self.entity_log]) {
            found.remove(&RecordKey::new(name, 0, 0).journal);
        }

        let mut selected = BTreeMap::new();
        for (id, journal) in found {
            let name = journal
                .claim
                .map_or_else(|| format!("{id:x}"), |(name, _)| name);

            if journal.is_replica {
                if let Some((voter, replica)) = most_recent(voters, &name)?
                    && replica.last_index() > 0
                {
                    selected.insert(id, Selected { name, voter });
                }
            } else if voters.len() == 1 {
                selected.insert(id, Selected { name, voter: 0 });
            } else {
                left_behind.push(format!(
                    "the journal {name:?}, of which each voter has its own"
                ));
            }
        }

        Ok(selected)
    }

    fn write_journals(
        &self,
        voters: &mut [OfflineStore<'_>],
        writer: &mut Writer<'_>,
    ) -> Result<(), Failure> {
        let mut left_behind = self.left_behind.clone();
        let selected = self.select_journals(voters, &mut left_behind)?;
        check_complete(&left_behind, self.leaves_journals)?;

        let mut journals: Vec<_> = selected
            .values()
            .map(|journal| journal.name.clone())
            .collect();
        journals.sort();

        writer.push(&Frame::Start(Start {
            id: self.id,
            cluster_id: self.cluster_id,
            journals,
            left_behind,
        }))?;

        for (journal, Selected { voter, .. }) in selected {
            voters[voter].try_for_each(journal, |key, record| {
                writer.push(&Frame::JournalRecord {
                    journal,
                    keyspace: key.keyspace,
                    index: key.index,
                    record,
                })
            })?;
        }

        Ok(())
    }

    fn write_types(
        &self,
        source: &mut dyn BulkRead,
        writer: &mut Writer<'_>,
        progress: &Progress<'_>,
    ) -> Result<(), Failure> {
        for (name, shards) in source.types()? {
            if self.omitted.contains(&&*name) {
                continue;
            }

            writer.push(&Frame::Type {
                name: name.clone(),
                shards,
            })?;

            let mut tally = Tally::new(&name, shards, progress);
            let mut migrations = ShardMigrations::default();
            for pass in passes() {
                for shard in 0..shards {
                    let mut copy = |key: &[u8], value: &[u8]| {
                        let value = &*migrations.record(&name, shard, key, value)?;

                        tally.add(shard, key, value);
                        writer.push_record(shard, key, value)
                    };

                    for keys in pass.iter() {
                        source.scan(&name, shard, keys, &mut copy)?;
                    }
                }
            }

            writer.end_records()?;
            writer.push(&Frame::TypeEnd(tally.total))?;
        }

        Ok(())
    }
}

/// Returns the replica of `log` that has all acknowledged writes, and the position of its storage.
fn most_recent(
    voters: &mut [OfflineStore<'_>],
    log: &str,
) -> Result<Option<(usize, StoppedReplica)>, Failure> {
    let mut replicas = voters
        .iter_mut()
        .map(|store| StoppedReplica::read(store, log))
        .collect::<Result<Vec<_>, _>>()?;
    let Some(voter) = StoppedReplica::most_recent(&replicas)? else {
        return Ok(None);
    };

    Ok(replicas.swap_remove(voter).map(|replica| (voter, replica)))
}
