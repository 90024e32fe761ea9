//! [`ConvertedLog`]: a log of the embedded Raft, as an import stores it in PostgreSQL or etcd.
//!
//! Both kinds of log encode commands and states alike, so this needs none of the user's types.

use bytes::Bytes;
use greenroom::Failure;
use greenroom_protocols_core::raft::Payload;
use tokio_postgres::Client;
use tokio_postgres::types::Type;

use super::replica::{Applied, Entry, Snapshot, encode};
use super::statements::Parameter;
use super::store::Position;
use crate::journal::OfflineStore;
use crate::replicated_log::offline::recovery::{StoppedReplica, raised_token_floor};

/// The index of the snapshot. A replica loads one only if the log lacks an entry, and then reads
/// the entry at that index again. So entry 1 is missing, and entry 2 is empty.
const SNAPSHOT_INDEX: u64 = 2;

/// The ID of all converted entries. No other entry can ever have had their indexes.
const ENTRY_ID: u64 = 0;

#[doc(hidden)]
#[expect(missing_debug_implementations, reason = "no user sees this type")]
pub struct ConvertedLog {
    pub name: String,
    /// If there is one, it covers the entries up to 2, and `entries` begins with that one.
    pub snapshot: Option<Bytes>,
    pub entries: Vec<Bytes>,
}

impl ConvertedLog {
    /// Converts the replica of the log `name` in `store`.
    #[doc(hidden)]
    pub fn read(store: &mut OfflineStore<'_>, name: &str) -> Result<Self, Failure> {
        let StoppedReplica(replica) = StoppedReplica::read(store, name)?.ok_or("it is missing")?;
        let entry = |token_floor, commands| {
            encode(&Entry {
                id: ENTRY_ID,
                token_floor,
                commands,
            })
        };

        let mut log = Self {
            name: name.to_owned(),
            snapshot: None,
            entries: Vec::new(),
        };

        let mut covered = 0;
        if let Some(snapshot) = &replica.state.snapshot {
            let (state, None) = replica.read_snapshot(store, name)? else {
                return Err("its state is in files, which only the embedded Raft can store".into());
            };

            let applied = Applied {
                position: Position {
                    index: SNAPSHOT_INDEX,
                    revision: 0,
                },
                id: ENTRY_ID,
                token_floor: 0,
            };
            let state = state.into();
            log.snapshot = Some(encode(&Snapshot { applied, state })?);
            log.entries.push(entry(0, Vec::new())?);
            covered = snapshot.last_included.index;
        }

        let stored = replica.state.entries.into_iter();
        for stored in stored.filter(|stored| stored.id.index > covered) {
            if let Some(floor) = raised_token_floor(&stored) {
                log.entries.push(entry(floor, Vec::new())?);
            }
            if let Payload::Command(command) = &stored.payload {
                log.entries.push(entry(0, vec![command.clone()])?);
            }
        }

        Ok(log)
    }

    /// Inserts the log in the open transaction of `client`.
    #[doc(hidden)]
    pub async fn insert(&self, client: &Client) -> Result<(), tokio_postgres::Error> {
        let name: Parameter<'_> = (&self.name, Type::TEXT);
        let mut last_index = 0;

        if let Some(snapshot) = self.snapshot.as_deref() {
            last_index = SNAPSHOT_INDEX.cast_signed() - 1;
            let insert = "INSERT INTO greenroom_log_snapshots VALUES ($1, $2 + 1, $2, $3)";
            let parameters = [
                name.clone(),
                (&last_index, Type::INT8),
                (&snapshot, Type::BYTEA),
            ];
            client.execute_typed(insert, &parameters).await?;
        }

        // An entry has up to 1 MiB, and a statement up to 1 GiB.
        for page in self.entries.chunks(256) {
            let entries = Vec::from_iter(page.iter().map(|entry| &entry[..]));
            let insert = "INSERT INTO greenroom_log_entries
                SELECT $1, $2 + number, entry FROM unnest($3) WITH ORDINALITY AS it(entry, number)";
            let parameters = [
                name.clone(),
                (&last_index, Type::INT8),
                (&entries, Type::BYTEA_ARRAY),
            ];
            client.execute_typed(insert, &parameters).await?;
            last_index += page.len() as i64;
        }

        let insert = "INSERT INTO greenroom_logs VALUES ($1, $2)";
        let parameters = [name, (&last_index, Type::INT8)];
        client.execute_typed(insert, &parameters).await.map(drop)
    }
}
