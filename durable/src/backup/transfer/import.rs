//! [`Import`]: turns an export into the storage of the first node of a new cluster.

use std::io::Read;
use std::path::PathBuf;

use greenroom::Failure;
#[cfg(feature = "postgres")]
use greenroom_protocols::internal::{ConvertedLog, Coordination};
use greenroom_protocols::internal::{
    NAME_INDEX, OWNER_INDEX, OWNER_KEYSPACE, OfflineStore, RESTORE_MARKER, StoppedReplica,
};
use greenroom_protocols::journal::{RecordKey, Storage, WriteOp};
#[cfg(feature = "postgres")]
use greenroom_protocols::postgres::{Postgres, ShardRange};
use greenroom_protocols::replicated_log::{GroupId, MemberKind, NodeName, StateMachine};
use greenroom_protocols_core::raft::SnapshotDigest;
use greenroom_protocols_core::sharding::stable_hash;

use super::file::{Frame, Progress, Reader, Tally, Transfer, TransferredType};
use crate::backup::restore::Restore;
use crate::release::CATALOG_TYPE;
use crate::reshard::Resharder;
#[cfg(feature = "postgres")]
use crate::store::BulkDatabases;
use crate::store::bulk::{BulkRead, BulkWrite, all_keys};
use crate::store::{EntityStoreState, SHARD_BITS};

/// The settings of an import.
#[derive(Debug, Default)]
pub struct Import {
    /// The ID of the new cluster. On PostgreSQL alone, it is raised above that of the export.
    pub cluster_id: u8,
    /// Its number of shards.
    pub shard_count: u32,
    /// The log of the embedded entity store.
    pub entity_log: &'static str,
    /// The other logs that start empty unless the export has them.
    pub logs: Vec<&'static str>,
    /// The journals that record the node's settings, each with its owner.
    pub claims: Vec<(&'static str, String)>,
    /// Whether the import may omit the journals that the new cluster cannot store.
    pub leaves_journals: bool,
    /// A directory for temporary files, from which the storage can link them.
    pub scratch: PathBuf,
    /// The databases that get the entities instead of the log, in the order of their shards.
    #[cfg(feature = "postgres")]
    pub databases: Vec<(Postgres, ShardRange)>,
    /// The journal that records the databases, and the text before their ID in its owner.
    #[cfg(feature = "postgres")]
    pub database_claim: (&'static str, &'static str),
    /// The store that gets the logs, if the new cluster runs on etcd.
    #[cfg(feature = "postgres")]
    pub log_store: Option<Box<dyn LogDestination>>,
}

/// A store for the logs of an import, other than the databases of the entities.
#[cfg(feature = "postgres")]
pub trait LogDestination: std::fmt::Debug {
    /// Returns whether the log `name` belongs here instead of in the first database.
    fn takes(&self, name: &str) -> bool;

    /// Replaces what an earlier attempt has left by `logs`. Blocks the calling thread.
    ///
    /// # Errors
    ///
    /// Fails if the store is unavailable, or a cluster has used it.
    fn write(&self, logs: &[ConvertedLog]) -> Result<(), Failure>;
}

/// Returns whether `storage` has what an interrupted import or restore has left.
pub fn is_unfinished(storage: &mut impl Storage) -> bool {
    let marker = storage.read(RESTORE_MARKER..=RESTORE_MARKER, 0);
    marker.is_ok_and(|records| !records.is_empty())
}

impl Import {
    /// Imports `file` for `node`, whose replicated `storage` must be empty. Blocks the calling
    /// thread.
    ///
    /// # Errors
    ///
    /// Fails if the file is damaged, the cluster ID is too low or the destination is not empty.
    /// `storage` is then unchanged, or [unfinished](is_unfinished) and refused by nodes.
    pub fn run(
        mut self,
        file: &mut dyn Read,
        node: &NodeName,
        storage: &mut impl Storage,
        progress: &Progress<'_>,
    ) -> Result<Transfer, Failure> {
        let reader = Reader::new(file)?;
        if self.has_logs_in_database() {
            // The nodes read their ID from the database, so nobody has to choose it.
            let next_id = reader.summary.cluster_id.saturating_add(1);
            self.cluster_id = self.cluster_id.max(next_id);
        }

        let mut store = OfflineStore::open(storage)?;
        self.import(reader, node, &mut store, progress)
    }

    /// Returns whether the new cluster runs on PostgreSQL alone.
    fn has_logs_in_database(&self) -> bool {
        #[cfg(feature = "postgres")]
        if let Some((first, _)) = self.databases.first() {
            return first.coordination() == Coordination::InDatabase;
        }
        false
    }

    fn import<'a>(
        &'a self,
        reader: Reader<'a>,
        node: &'a NodeName,
        store: &mut OfflineStore<'_>,
        progress: &'a Progress<'a>,
    ) -> Result<Transfer, Failure> {
        if store.next_journal(0)?.is_some() {
            return Err("the data directory is not empty; set another `node.data_dir`".into());
        }

        let old_id = reader.summary.cluster_id;
        if self.cluster_id <= old_id {
            return Err(Failure::message(format!(
                "the export is from the cluster with ID {old_id}; set a higher `cluster.id` on all \
                 nodes, so that fencing tokens keep rising and old nodes are refused"
            )));
        }

        store.stage_restore_marker();
        store.commit()?;

        let mut run = Run {
            settings: self,
            reader,
            node,
            progress,
        };
        run.fill(store)?;

        for (journal, owner) in &self.claims {
            stage_claim(store, journal, owner);
        }

        store.stage_restore_marker_removal();
        store.commit()?;

        Ok(run.reader.summary)
    }
}

fn stage_claim(store: &mut OfflineStore<'_>, journal: &str, owner: &str) {
    for (index, text) in [(NAME_INDEX, journal), (OWNER_INDEX, owner)] {
        let key = RecordKey::new(journal, OWNER_KEYSPACE, index);
        store.stage(WriteOp::Put(key, text.into()));
    }
}

/// An import in progress.
struct Run<'a> {
    settings: &'a Import,
    reader: Reader<'a>,
    node: &'a NodeName,
    progress: &'a Progress<'a>,
}

impl Run<'_> {
    /// Writes the logs and the entities, and reads the entities back.
    fn fill(&mut self, store: &mut OfflineStore<'_>) -> Result<(), Failure> {
        let settings = self.settings;
        let log = settings.entity_log;

        #[cfg(feature = "postgres")]
        if !settings.databases.is_empty() {
            let id = format!("{:016x}-{}", self.reader.id, settings.cluster_id);
            let mut databases =
                BulkDatabases::import(&settings.databases, settings.shard_count, &id)?;

            self.copy(store, &mut databases)?;
            databases.build_index()?;
            self.read_back(&mut databases)?;

            if settings.has_logs_in_database() {
                databases.create_cluster(settings.cluster_id)?;
            }

            // Nodes refuse the databases until the commit, so they never run with half of the logs.
            if settings.has_logs_in_database() || settings.log_store.is_some() {
                self.convert_logs(store, &databases)?;
                return databases.commit();
            }

            self.create_log(store, log, None)?;

            let (journal, prefix) = settings.database_claim;
            stage_claim(store, journal, &format!("{prefix}{id}"));
            return databases.commit();
        }

        let mut state = EntityStoreState::create(&settings.scratch);
        self.copy(store, &mut state)?;
        let snapshot = StoppedReplica::stage_snapshot(store, log, &state)?;
        drop(state);
        self.create_log(store, log, Some(snapshot))?;

        let replica = StoppedReplica::read(store, log)?.ok_or("the new log is missing")?;
        let mut loaded: EntityStoreState = replica.load(store, &settings.scratch)?;
        self.read_back(&mut loaded)
    }

    /// Copies the logs of the export from `store` to the database or to etcd, which cannot store
    /// other journals.
    #[cfg(feature = "postgres")]
    fn convert_logs(
        &mut self,
        store: &mut OfflineStore<'_>,
        databases: &BulkDatabases,
    ) -> Result<(), Failure> {
        let mut logs = Vec::new();
        let mut id = 0;
        while let Some(journal) = store.next_journal(id)? {
            id = journal.id;
            logs.extend(journal.claim.filter(|_| journal.is_replica));
        }

        let log_store = self.settings.log_store.as_deref();
        let mut for_log_store = Vec::new();
        let mut left_behind = Vec::new();

        let summary = &mut self.reader.summary;
        for name in std::mem::take(&mut summary.journals) {
            if logs.iter().all(|(log, _)| *log != name) {
                let journal = format!("the journal {name:?}, which needs a node with a disk");
                left_behind.push(journal);
                continue;
            }

            let log = ConvertedLog::read(store, &name)
                .map_err(|error| format!("the log {name:?}: {error:#}"))?;
            if log_store.is_some_and(|log_store| log_store.takes(&name)) {
                for_log_store.push(log);
            } else {
                databases.insert_log(&log)?;
            }
            summary.journals.push(name);
        }

        super::file::check_complete(&left_behind, self.settings.leaves_journals)?;
        summary.left_behind.extend(left_behind);

        log_store.map_or(Ok(()), |log_store| log_store.write(&for_log_store))
    }

    fn create_log(
        &self,
        store: &mut OfflineStore<'_>,
        log: &str,
        snapshot: Option<SnapshotDigest>,
    ) -> Result<(), Failure> {
        let seed = format!("{}/{}/{log}", self.reader.id, self.node);
        let group = GroupId(stable_hash(&seed));
        let cluster_id = self.settings.cluster_id;

        StoppedReplica::create(store, log, group, cluster_id, self.node, snapshot)
    }

    /// Reads the whole file, and prepares all logs except that of the entities.
    fn copy(
        &mut self,
        store: &mut OfflineStore<'_>,
        entities: &mut dyn BulkWrite,
    ) -> Result<(), Failure> {
        loop {
            match self.reader.next()? {
                Frame::JournalRecord {
                    journal: journal @ 1..,
                    keyspace,
                    index,
                    record,
                } => {
                    let key = RecordKey {
                        journal,
                        keyspace,
                        index,
                    };
                    store.stage(WriteOp::Put(key, record));
                    store.commit_if_large()?;
                }
                Frame::Type { name, shards } if (1..=1 << SHARD_BITS).contains(&shards) => {
                    let total = self
                        .copy_type(&name, shards, entities)
                        .map_err(|error| format!("entity type {name:?}: {error:#}"))?;
                    self.reader.summary.types.insert(name, total);
                }
                Frame::End => break,
                _ => return Err(self.reader.invalid()),
            }
        }
        store.commit()?;

        let members = [(self.node.clone(), MemberKind::Voter)].into();
        let restored =
            Restore::new(self.settings.cluster_id, self.node.clone()).convert(store, &members)?;

        for log in &self.settings.logs {
            if restored.iter().all(|recovered| recovered.name != *log) {
                self.create_log(store, log, None)?;
            }
        }

        Ok(())
    }

    fn copy_type(
        &mut self,
        name: &str,
        old_count: u32,
        entities: &mut dyn BulkWrite,
    ) -> Result<TransferredType, Failure> {
        let count = match name {
            CATALOG_TYPE => old_count,
            _ => self.settings.shard_count,
        };

        let tally = Tally::new(name, old_count, self.progress);
        let mut written = Tally::new(name, count, &|_| {});
        let mut has_records = vec![false; count as usize];
        let mut emit = |shard: u32, key: &[u8], value: &[u8]| {
            written.add(shard, key, value);
            has_records[shard as usize] = true;
            entities.insert(name, shard, key, value)
        };

        let read = if count == old_count {
            self.reader.read_type(tally, emit)?
        } else {
            let mut resharder = Resharder::new(old_count, count);
            let read = self.reader.read_type(tally, |shard, key, value| {
                resharder.push(shard, key, value, &mut emit)
            })?;

            // A type without data must not seem to have some.
            if read.records > 0 {
                resharder.finish(&mut emit)?;
            }

            read
        };

        if read.events != written.total.events {
            return Err(format!(
                "read {} events, but wrote {}",
                read.events, written.total.events
            )
            .into());
        }

        let shards: Vec<_> = (0..count)
            .filter(|shard| has_records[*shard as usize])
            .collect();
        entities.finish_type(name, count, &shards)?;
        Ok(written.total)
    }

    fn read_back(&self, entities: &mut dyn BulkRead) -> Result<(), Failure> {
        let stored = entities.types()?;
        for (name, written) in &self.reader.summary.types {
            let shards = stored.get(name).copied().unwrap_or_default();
            let mut tally = Tally::new(name, shards, self.progress).verifying();
            for shard in 0..shards {
                entities.scan(name, shard, &all_keys(), &mut |key, value| {
                    tally.add(shard, key, value);
                    Ok(())
                })?;
            }

            tally.compare(written)?;
        }

        Ok(())
    }
}
