//! [`Wait`]: what an entity waits for, apart from its timers and tasks.
//!
//! No record lists that, because each command would have to maintain it. An operator can afford a
//! scan.

use std::collections::VecDeque;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::error::CommandError;
use crate::runtime::EntityRuntime;
use crate::saga::visit_awaited_sagas;
use crate::sagas::TYPE_PREFIX;
use crate::store::Scan;
use crate::store::records::{
    Address, Destination, Position, Queued, ShardKey, StoredParked, decode,
};

const MAX_LISTED: usize = 1_000;

/// The admin API must respond within 60 s.
const SCAN_TIMEOUT: Duration = Duration::from_secs(20);

/// Something that an entity waits for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
#[non_exhaustive]
pub enum Wait {
    /// The outcome of a saga that it has started.
    Saga {
        /// The name under which the nodes have started the sagas.
        name: String,
        /// The ID of the saga.
        id: String,
    },
    /// The delivery of a message that it has sent, or the reply.
    Message {
        /// The recipient, as `TYPE/KEY`.
        to: String,
        /// Since when, in milliseconds since the Unix epoch.
        since_ms: u64,
    },
    /// An operator, because a message from or to it is parked.
    Parked {
        /// The key of the sender.
        from: String,
        /// The recipient, as `TYPE/KEY`.
        to: String,
        /// The last error.
        error: String,
    },
}

/// The result of [`EntityRuntime::waits_of`].
#[derive(Debug, Default)]
#[doc(hidden)]
pub struct Waits {
    pub items: Vec<Wait>,
    /// Whether the scan has ended early.
    pub is_truncated: bool,
}

impl Waits {
    fn add(&mut self, wait: Wait) -> ControlFlow<()> {
        self.is_truncated = self.items.len() == MAX_LISTED;
        if self.is_truncated {
            return ControlFlow::Break(());
        }

        self.items.push(wait);
        ControlFlow::Continue(())
    }
}

fn describe(Address { destination, key }: &Address) -> String {
    match destination {
        Destination::Entities(name) | Destination::Sagas(name) | Destination::Signals(name) => {
            format!("{name}/{key}")
        }
        Destination::Cleanup => key.to_string(),
    }
}

impl EntityRuntime {
    /// Returns up to 1,000 things that the entity `key` waits for, as far as 20 s of scanning find.
    #[doc(hidden)]
    pub fn waits_of<'a>(
        &'a self,
        entity_type: &'a str,
        key: &'a str,
    ) -> BoxFuture<'a, Result<Waits, CommandError>> {
        Box::pin(async move {
            let mut waits = Waits::default();
            match timeout(SCAN_TIMEOUT, self.scan_waits(entity_type, key, &mut waits)).await {
                Ok(scanned) => scanned?,
                Err(_) => waits.is_truncated = true,
            }
            Ok(waits)
        })
    }

    async fn scan_waits(
        &self,
        entity_type: &str,
        key: &str,
        waits: &mut Waits,
    ) -> Result<(), CommandError> {
        let entity = Address::entity(&Arc::from(entity_type), &Arc::from(key));
        let types = self.entity_types().await?;

        // In the order in which a start travels, so that one which moves on meanwhile is found.
        self.scan_messages(entity_type, key, waits).await?;
        for saga_type in &types {
            let Some(name) = saga_type.strip_prefix(TYPE_PREFIX) else {
                continue;
            };
            let mut visit = |id| {
                waits.add(Wait::Saga {
                    name: name.to_owned(),
                    id,
                })
            };
            visit_awaited_sagas(self, saga_type, &entity, &mut visit).await?;
        }

        for sender_type in &types {
            let mut visit = |_: &[u8], value: &[u8]| {
                let parked = StoredParked::decode(value)?;
                let is_own = sender_type == entity_type && *parked.sender == *key;
                if !is_own && parked.to != entity {
                    return Ok(ControlFlow::Continue(()));
                }

                Ok(waits.add(Wait::Parked {
                    from: parked.sender.to_string(),
                    to: describe(&parked.to),
                    error: parked.error,
                }))
            };

            let keys = ShardKey::Parked(Position::FIRST).encode()
                ..ShardKey::Queue(Position::FIRST).encode();
            let shards = 0..self.sharding().shard_count();
            let scans = shards
                .map(|shard| Scan::latest(shard, keys.clone()))
                .collect();
            _ = self
                .visit_records(sender_type, scans, None, &mut visit)
                .await?;
        }
        Ok(())
    }

    async fn scan_messages(
        &self,
        entity_type: &str,
        key: &str,
        waits: &mut Waits,
    ) -> Result<(), CommandError> {
        let mut visit = |_: &[u8], value: &[u8]| {
            Ok(match decode(value)? {
                Queued::Message {
                    sender,
                    to,
                    since,
                    body,
                } if *sender == *key
                    && !body.is_discarded()
                    && to.destination != Destination::Cleanup =>
                {
                    waits.add(Wait::Message {
                        to: describe(&to),
                        since_ms: since.as_millis(),
                    })
                }
                _ => ControlFlow::Continue(()),
            })
        };

        let [first, end] =
            [Position::FIRST, Position::FIRST_TIMER].map(|at| ShardKey::Queue(at).encode());
        let scan = Scan::latest(self.sharding().shard_of(key), first..end);
        let visited = self.visit_records(entity_type, VecDeque::from([scan]), None, &mut visit);
        visited.await.map(drop)
    }
}
