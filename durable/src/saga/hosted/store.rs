//! [`BucketStore`]: the reads of a bucket's worker, and the write with which it opens the bucket.

use std::collections::{BTreeMap, btree_map};
use std::sync::Arc;

use futures::FutureExt;
use futures::future::{OptionFuture, try_join};
use greenroom_protocols::host::Retry;
use greenroom_protocols::internal::cluster_id_of;

use super::bucket::{Home, Opened, SagaBucket};
use super::catalog::Catalog;
use super::events::{Expected, Load, Loaded, Moment};
use super::stored::{Head, Keys, RUNNING, StoredSaga, scan_all};
use super::wire::Starter;
use crate::handle::OwnedShard;
use crate::losses::Losses;
use crate::saga::stand_in::{StandIn, StoredSteps};
use crate::saga::{AnyDefinition, Executor};
use crate::sagas::key_of;
use crate::shard::commit::Commit;
use crate::shard::state::AwaitedWrite;
use crate::store::records::{decode, encode, successor};
use crate::wire::Refusal;
use crate::workers::waiting::RETRY_DELAYS;

/// The records of one bucket, under one claim of its shard.
pub(super) struct BucketStore {
    pub(super) keys: Keys,
    pub(super) shard: OwnedShard,
    pub(super) catalog: Arc<Catalog>,
}

impl BucketStore {
    /// Stores a new epoch for a bucket of the sagas `name`, and finds the sagas that were running.
    pub(super) async fn open(
        name: &Arc<str>,
        definitions: &[Arc<AnyDefinition>],
        keys: Keys,
        shard: OwnedShard,
    ) -> Result<(Self, SagaBucket), Refusal> {
        let engine = &shard.engine;
        shard.flush(AwaitedWrite::Last).await?;

        let head = shard.get(keys.head());
        let mut commit = Commit::default();
        let listed = scan_all(&shard, keys.listed_after(RUNNING, ""));
        let stand_ins = load_stand_ins(definitions, keys, &shard, &mut commit);
        let (listed, stand_ins) = try_join(listed, stand_ins).await?;

        let running = listed
            .iter()
            .map(|(key, run)| Ok((Keys::listed(key).into(), decode(run)?)))
            .collect::<Result<_, Refusal>>()?;

        let mut head = match head.await? {
            Some(head) => decode(&head)?,
            None => Head::new(Executor::new_name(
                &engine.node.system,
                definitions[0].graph.name(),
            )),
        };
        let cluster_id = cluster_id_of(shard.ownership.owner.epoch);
        let next_run = head.begin_epoch(cluster_id, engine.wall_time());
        commit.put(keys.head(), encode(&head));
        let sequence = shard.add_to_write(commit)?;
        shard.flush(AwaitedWrite::Sequence(sequence)).await?;

        let catalog = Arc::new(Catalog {
            name: Arc::clone(name),
            executor: head.executor.clone(),
            definitions: definitions.to_vec(),
            stand_ins,
        });
        let home = Home {
            keys,
            ownership: shard.ownership,
            settings: Arc::clone(&engine.settings),
            ids: Arc::clone(&engine.ids),
            memory: engine.node.memory.work.open_account(),
        };
        let opened = Opened {
            catalog: Arc::clone(&catalog),
            head,
            next_run,
            running,
        };

        let seed = engine.node.system.random();
        let store = Self {
            keys,
            shard,
            catalog,
        };
        let bucket = SagaBucket::new(home, opened, store.moment(), seed);
        Ok((store, bucket))
    }

    pub(super) fn moment(&self) -> Moment {
        let engine = &self.shard.engine;
        Moment {
            now: engine.now(),
            losses: Losses::of(&engine.node.sharding),
            cluster_id: cluster_id_of(self.shard.ownership.owner.epoch),
        }
    }

    /// Returns whether there is room for a new saga, and for the outcome that `starter` awaits.
    pub(super) fn has_space_for(&self, starter: Option<&Starter>) -> bool {
        let engine = &self.shard.engine;
        let can_answer = starter
            .and_then(Starter::awaited_start)
            .is_none_or(|start| {
                let sender = key_of(self.keys.bucket);
                engine.read(|engine| {
                    engine.has_backlog_room(self.shard.number(), sender, &start.sender)
                })
            });
        can_answer && engine.node.store.space_alarm().is_none()
    }

    pub(super) async fn load(&self, load: &Load) -> Result<Loaded, Refusal> {
        let is_transient = |refusal: &Refusal| {
            load.expected == Expected::Running && matches!(refusal, Refusal::Unavailable(_))
        };

        let retry = Retry::new(RETRY_DELAYS, &self.shard.engine.node.system);
        retry.run(|| self.try_load(load), is_transient).await
    }

    async fn try_load(&self, load: &Load) -> Result<Loaded, Refusal> {
        let Self { keys, shard, .. } = self;
        if load.expected == Expected::Stored {
            shard.flush(AwaitedWrite::Last).await?;
        }

        let stored = async {
            if load.expected == Expected::Nothing && !keys.exists(shard, &load.id).await? {
                Ok(StoredSaga::default())
            } else {
                keys.load(shard, &load.id).await
            }
        };
        let traced = load
            .start
            .as_ref()
            .map(|start| start.read_trace(*keys, shard));
        let traced = OptionFuture::from(traced).map(Option::transpose);

        // Together, so that the reads share one round trip.
        let (stored, traced) = try_join(stored, traced).await?;
        Ok(Loaded { stored, traced })
    }
}

/// Reads the steps of all definitions, and adds those of the `known` ones that are new to `commit`.
async fn load_stand_ins(
    known: &[Arc<AnyDefinition>],
    keys: Keys,
    shard: &OwnedShard,
    commit: &mut Commit,
) -> Result<BTreeMap<u32, StandIn>, Refusal> {
    let mut stand_ins = BTreeMap::new();

    let range = keys.steps(0)..successor(&keys.steps(u32::MAX));
    for (key, value) in scan_all(shard, range).await? {
        let fingerprint = key.last_chunk().copied().map_or(0, u32::from_be_bytes);
        let steps: StoredSteps = decode(&value)?;
        stand_ins.insert(fingerprint, StandIn::new(fingerprint, &steps, known));
    }

    for definition in known {
        let fingerprint = definition.fingerprint;
        if let btree_map::Entry::Vacant(entry) = stand_ins.entry(fingerprint) {
            let steps = StoredSteps::of(definition);
            commit.put(keys.steps(fingerprint), encode(&steps));
            entry.insert(StandIn::new(fingerprint, &steps, known));
        }
    }

    Ok(stand_ins)
}
