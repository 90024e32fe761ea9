//! [`ExportedLog`]: a log in an external store, which an export turns into one of the embedded
//! Raft. An import then need not know where a log was.

use std::sync::Arc;

use bytes::Bytes;
use greenroom::Failure;
use greenroom_machine::NodeName;
use greenroom_protocols_core::raft::{
    self, Configuration, EntryId, GroupId, MemberKind, Payload, PersistentState, ReplicaId,
    SnapshotDigest, SnapshotMeta,
};
use greenroom_protocols_core::sharding::stable_hash;
use tokio_postgres::Client;
use tokio_postgres::types::Type;

use super::replica::{Entry, Snapshot, decode};
use crate::journal::{
    NAME_INDEX, OWNER_INDEX, OWNER_KEYSPACE, OfflineStore, REPLICA_INDEX, RecordKey, WriteBatch,
};
use crate::replicated_log::raft::journal::{
    CHUNK_SIZE, SNAPSHOTS_KEYSPACE, StoredReplica, chunk_index, describe_replica,
};
use crate::replicated_log::snapshot::file::extend_digest;

/// The node that has the replica, until an import moves it.
const NODE: &str = "export";

/// The index of the snapshot in the Raft log.
const SNAPSHOT_INDEX: u64 = 1;

/// All that a store has of one log.
#[doc(hidden)]
#[derive(Debug)]
pub struct ExportedLog {
    pub name: String,
    pub snapshot: Option<Bytes>,
    /// The last entries, without gaps. The snapshot may cover some of them.
    pub entries: Vec<Bytes>,
    pub last_index: u64,
}

impl ExportedLog {
    /// Reads all logs in the open transaction of `client`.
    #[doc(hidden)]
    pub async fn select_all(client: &Client) -> Result<Vec<Self>, tokio_postgres::Error> {
        let heads = "SELECT log, last_index, snapshot
            FROM greenroom_logs LEFT JOIN greenroom_log_snapshots USING (log) ORDER BY log";
        let entries = "SELECT entry FROM greenroom_log_entries WHERE log = $1 ORDER BY index";

        let mut logs = Vec::new();
        for head in client.query_typed(heads, &[]).await? {
            let name: String = head.try_get("log")?;
            let rows = client.query_typed(entries, &[(&name, Type::TEXT)]).await?;
            let entries = rows.iter().map(|row| row.try_get(0));
            let entries = entries.map(|entry| entry.map(Bytes::copy_from_slice));

            let snapshot: Option<Vec<u8>> = head.try_get("snapshot")?;
            logs.push(Self {
                name,
                snapshot: snapshot.map(Bytes::from),
                entries: entries.collect::<Result<_, _>>()?,
                last_index: head.try_get::<_, i64>("last_index")?.cast_unsigned(),
            });
        }

        Ok(logs)
    }

    /// Writes the log to `store` as a replica of the Raft group `group`.
    #[doc(hidden)]
    pub fn write(&self, store: &mut OfflineStore<'_>, group: u64) -> Result<(), Failure> {
        let name = &self.name;
        let node: NodeName = NODE.parse()?;
        let group = GroupId(group ^ stable_hash(name));
        let id = ReplicaId {
            node: node.clone(),
            journal_id: group.0,
        };
        let members = Configuration::new([(id.clone(), MemberKind::Voter)])?;

        let mut batch = WriteBatch::default();
        let mut state = PersistentState::bootstrap(group, id.clone(), members.clone());
        self.convert(&mut state, &mut batch)?;

        let replica = StoredReplica::unwritten(name, state);
        replica.put_entries(&mut batch);
        batch.put(OWNER_KEYSPACE, NAME_INDEX, name.clone().into());
        batch.put(
            OWNER_KEYSPACE,
            OWNER_INDEX,
            describe_replica(name, &node).into(),
        );
        batch.put(OWNER_KEYSPACE, REPLICA_INDEX, Vec::new());

        let journal = RecordKey::new(name, 0, 0).journal;
        let term = replica.last_entry().term + 1;
        store.stage_batch(journal, batch);
        store.stage_batch(journal, replica.move_to_group(group, id, members, term));
        Ok(store.commit()?)
    }

    /// Adds the snapshot and the entries to the empty `state`, and the snapshot's data to `batch`.
    fn convert(
        &self,
        state: &mut PersistentState<Bytes>,
        batch: &mut WriteBatch,
    ) -> Result<(), Failure> {
        let mut covered = 0;
        let mut floor = 0;
        if let Some(snapshot) = &self.snapshot {
            let snapshot: Snapshot = decode(snapshot)?;
            covered = snapshot.applied.position.index;
            floor = snapshot.applied.token_floor;

            let mut digest = SnapshotDigest::default();
            for chunk in snapshot.state.chunks(CHUNK_SIZE) {
                let index = chunk_index(SNAPSHOT_INDEX, digest.length);
                batch.put(SNAPSHOTS_KEYSPACE, index, chunk.to_vec());
                extend_digest(&mut digest, chunk);
            }

            state.compacted = EntryId {
                term: floor + 1,
                index: SNAPSHOT_INDEX,
            };
            state.snapshot = Some(Arc::new(SnapshotMeta {
                last_included: state.compacted,
                configuration: state.configuration.clone(),
                digest,
            }));
        }

        let needed = self.last_index.checked_sub(covered);
        let skipped = needed.and_then(|needed| (self.entries.len() as u64).checked_sub(needed));
        let skipped = skipped.ok_or("some of its entries are missing; restore a backup")?;

        let mut append = |term, command_size, payload| {
            let index = state.compacted.index + state.entries.len() as u64 + 1;
            state.entries.push(Arc::new(raft::Entry {
                id: EntryId { term, index },
                command_size,
                payload,
            }));
        };

        for record in &self.entries[skipped as usize..] {
            let entry: Entry = decode(record)?;

            // The commands must get the same tokens again, so the floor rises at the same place.
            if entry.token_floor > floor {
                floor = entry.token_floor;
                append(
                    floor,
                    0,
                    Payload::Configuration(state.configuration.clone()),
                );
            }
            for command in entry.commands {
                append(floor + 1, command.len() as u32, Payload::Command(command));
            }
        }

        Ok(())
    }
}
