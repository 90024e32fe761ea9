//! Reads and creates the state machine of a [`StoppedReplica`], without running Raft.

use std::io::{self, BufReader, Seek, Write};
use std::path::Path;
use std::sync::Arc;

use greenroom::Failure;
use greenroom::codec::CodecError;
use greenroom_machine::NodeName;
use greenroom_protocols_core::raft::{
    Configuration, EntryId, GroupId, MemberKind, Payload, PersistentState, ReplicaId,
    SnapshotDigest, SnapshotMeta,
};

use super::recovery::StoppedReplica;
use crate::journal::{NAME_INDEX, OWNER_KEYSPACE, OfflineStore, REPLICA_INDEX, RecordKey, WriteOp};
use crate::replicated_log::any_state::AnyState;
use crate::replicated_log::raft::journal::{
    CHUNK_SIZE, SNAPSHOTS_KEYSPACE, StoredReplica, chunk_index,
};
use crate::replicated_log::snapshot::file::extend_digest;
use crate::replicated_log::snapshot::format::{SnapshotReader, SnapshotWriter};
use crate::replicated_log::state_machine::{StateMachine, apply_command, read_state};

/// The entry that the snapshot of a created replica stands for.
const FIRST_ENTRY: EntryId = EntryId { term: 1, index: 1 };

impl StoppedReplica {
    /// Returns the position of the one of `replicas` that has all acknowledged writes. As in an
    /// election, that is the most recent one of a majority. Returns `None` if all are missing.
    #[doc(hidden)]
    pub fn most_recent(replicas: &[Option<Self>]) -> Result<Option<usize>, Failure> {
        let found = || {
            replicas
                .iter()
                .enumerate()
                .filter_map(|(index, replica)| Some((index, &replica.as_ref()?.0)))
        };

        let latest = found().max_by_key(|(_, replica)| {
            let last = replica.last_entry();
            (last.term, last.index)
        });
        let Some((index, StoredReplica { log, state, .. })) = latest else {
            return Ok(None);
        };

        if found().any(|(_, other)| other.state.group != state.group) {
            return Err("the data directories belong to different clusters".into());
        }

        let changed = state
            .entries
            .iter()
            .rev()
            .find_map(|entry| match &entry.payload {
                Payload::Configuration(members) => Some(members),
                _ => None,
            });

        let members = changed.unwrap_or(&state.configuration);
        let is_given = |id: &ReplicaId| found().any(|(_, stored)| stored.state.replica == *id);
        let (given, missing): (Vec<_>, Vec<_>) = members
            .members()
            .filter(|(_, kind)| kind.is_voting())
            .partition(|(id, _)| is_given(id));

        // A joint configuration has two majorities, so all of its voters are required.
        let has_majority = given.len() > missing.len();
        let has_quorum = has_majority && (missing.is_empty() || !members.is_joint());
        if has_quorum {
            return Ok(Some(index));
        }

        let missing: Vec<_> = missing.iter().map(|(id, _)| id.node.as_str()).collect();
        Err(Failure::message(format!(
            "the latest writes to the log {log:?} may be only on other voters ({}); add the data \
             directories of a majority with `--voter`",
            missing.join(", ")
        )))
    }

    /// Returns the state after all entries. Its files are linked or copied into `scratch`.
    #[doc(hidden)]
    pub fn load<A: StateMachine>(
        self,
        store: &mut OfflineStore<'_>,
        scratch: &Path,
    ) -> Result<A, Failure> {
        let replica = &self.0;
        let name = self.log();
        let snapshot = replica.state.snapshot.as_ref();
        let index = snapshot.map_or(0, |snapshot| snapshot.last_included.index);

        let mut state = if let Some(directory) = replica.snapshot_directory(store, name)? {
            let (records, files) = directory.split()?;
            let mut source = &records[..];
            let mut reader = SnapshotReader::new(&mut source, records.len() as u64, scratch);
            reader.linked_files = Some(files);
            read_state(&mut reader, index)?
        } else if let Some(snapshot) = snapshot {
            // It can be larger than the memory.
            let mut file = tempfile::tempfile_in(scratch)?;
            let mut written = io::Result::Ok(());
            replica.read_chunks(store, name, &mut |chunk| {
                if written.is_ok() {
                    written = file.write_all(chunk);
                }
            })?;
            written?;
            file.rewind()?;

            let mut source = BufReader::new(file);
            let mut reader = SnapshotReader::new(&mut source, snapshot.length(), scratch);
            read_state(&mut reader, index)?
        } else {
            A::create(scratch)
        };

        for entry in self.0.state.entries {
            if entry.id.index > index
                && let Payload::Command(command) = &entry.payload
            {
                apply_command(&mut state, command)?;
            }
        }

        StateMachine::check(&state)?;
        Ok(state)
    }

    /// Stages the snapshot of `state` for a replica of `log` that is about to be created.
    #[doc(hidden)]
    pub fn stage_snapshot(
        store: &mut OfflineStore<'_>,
        log: &str,
        state: &impl StateMachine,
    ) -> Result<SnapshotDigest, Failure> {
        let root = store.directory(log);
        let mut digest = SnapshotDigest::default();
        let mut pending = Vec::new();

        let mut stage = |bytes: &[u8]| {
            for chunk in bytes.chunks(CHUNK_SIZE) {
                let index = chunk_index(FIRST_ENTRY.index, digest.length);
                let key = RecordKey::new(log, SNAPSHOTS_KEYSPACE, index);
                store.stage(WriteOp::Put(key, chunk.to_vec()));
                extend_digest(&mut digest, chunk);
            }
            store.commit_if_large()
        };

        let mut sink = |block: Vec<u8>| {
            pending.extend(block);
            let full = pending.drain(..pending.len() - pending.len() % CHUNK_SIZE);
            stage(full.as_slice()).map_err(|error| CodecError::new(error.to_string()))
        };
        let mut writer = SnapshotWriter::new(&mut sink);
        writer.root = root.as_deref();
        AnyState::write(state, &mut writer)?;

        if let Some(directory) = writer.directory {
            let (digest, _) = directory.finish(FIRST_ENTRY.index)?;
            return Ok(digest);
        }

        stage(&pending)?;
        Ok(digest)
    }

    /// Creates the only replica of `log`, as after a recovery. It is empty without a `snapshot`.
    #[doc(hidden)]
    pub fn create(
        store: &mut OfflineStore<'_>,
        log: &str,
        group: GroupId,
        cluster_id: u8,
        node: &NodeName,
        snapshot: Option<SnapshotDigest>,
    ) -> Result<(), Failure> {
        let id = ReplicaId {
            node: node.clone(),
            journal_id: group.0,
        };

        let configuration = Configuration::new([(id.clone(), MemberKind::Voter)])?;
        let mut state = PersistentState::bootstrap(group, id, configuration.clone());
        if let Some(digest) = snapshot {
            state.compacted = FIRST_ENTRY;
            state.snapshot = Some(Arc::new(SnapshotMeta {
                last_included: FIRST_ENTRY,
                configuration,
                digest,
            }));
        }

        let members = [(node.clone(), MemberKind::Voter)].into();
        let mut batch =
            Self(StoredReplica::unwritten(log, state)).recover(cluster_id, node, &members)?;
        batch.put(OWNER_KEYSPACE, NAME_INDEX, log.into());
        batch.put(OWNER_KEYSPACE, REPLICA_INDEX, Vec::new());
        store.stage_batch(RecordKey::new(log, 0, 0).journal, batch);

        Ok(store.commit()?)
    }
}
