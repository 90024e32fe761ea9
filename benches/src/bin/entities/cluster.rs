//! A two-node cluster in one process, with sharded counters.

use std::time::Duration;

use greenroom::membership::MemberId;
use greenroom::prelude::*;
use greenroom::remote::Node;
use greenroom::replicated_log::ReplicatedLog;
use greenroom::sharding::ShardingConfig;
use greenroom::unstable::journal::{JournalStore, MemoryStorage};
use greenroom::unstable::replicated_log::{MemberKind, ReplicatedLogExt};
use greenroom::unstable::sharding::{ShardMap, Sharding};
use greenroom::{KeyedActors, System};
use greenroom_benches::BoxError;
use greenroom_protocols_core::sharding::shard_of;
use tokio::time::sleep;

/// An actor that sums the numbers it receives.
#[derive(Default)]
pub struct Counter(u64);

#[actor(pub, remote = "bench/counter@1")]
impl Counter {
    #[message]
    fn add(&mut self, number: u64) -> u64 {
        self.0 += number;
        self.0
    }
}

/// Two nodes connected over TCP. The first hosts the shard coordinator's log.
pub struct Cluster {
    pub sharding: [Sharding; 2],
    pub counters: [KeyedActors<u64, CounterMsg>; 2],
    shard_count: u32,
}

const NODE_NAMES: [&str; 2] = ["one", "two"];

impl Cluster {
    /// Starts both nodes and waits until each owns at least a third of the `shard_count` shards.
    pub async fn start(shard_count: u32) -> Result<Self, BoxError> {
        let config = ShardingConfig::default().shard_count(shard_count);
        let [first_system, second_system] = NODE_NAMES.map(System::new);
        let first = Node::builder(NODE_NAMES[0], "127.0.0.1:0")
            .start(&first_system)
            .await?;
        let address = first.address().to_string();

        let store = JournalStore::open(&first_system, "journals", MemoryStorage::default()).await?;
        let log = ReplicatedLog::<ShardMap<MemberId>>::builder(&first, "shards");
        let log = log.initial_member(NODE_NAMES[0].parse()?, MemberKind::Voter, address.clone());
        let log = log.start(&first_system, store.journal(1)).await?;
        let second = Node::builder(NODE_NAMES[1], "127.0.0.1:0")
            .start(&second_system)
            .await?;
        second.connect(&address).await?;

        let first = Sharding::builder(&first, "bench").config(config.clone());
        let second = Sharding::builder(&second, "bench").config(config);
        let sharding = [
            first.coordinator_log(&log).start(&first_system).await?,
            second.start(&second_system).await?,
        ];

        let counters = async |node_sharding: &Sharding| {
            node_sharding
                .sharded_actors("counters", |_: &u64, _| Counter::default())
                .await
        };

        let counters = [counters(&sharding[0]).await?, counters(&sharding[1]).await?];
        let cluster = Self {
            sharding,
            counters,
            shard_count,
        };

        // A node that has not learned of its shards yet would leave without handing them off.
        while NODE_NAMES
            .iter()
            .any(|name| cluster.owned_shards(name) < shard_count as usize / 3)
            || cluster.sharding[0].owners("counters") != cluster.sharding[1].owners("counters")
        {
            sleep(Duration::from_millis(10)).await;
        }

        Ok(cluster)
    }

    /// Returns the number of shards that node `name` owns, according to the first node.
    pub fn owned_shards(&self, name: &str) -> usize {
        let owners = self.sharding[0].owners("counters");
        owners
            .iter()
            .flatten()
            .filter(|owner| owner.name() == name)
            .count()
    }

    /// Returns the keys whose shards are owned by the node with index `node`.
    pub fn keys_on(&self, node: usize) -> impl Iterator<Item = u64> {
        let owners = self.sharding[0].owners("counters");
        let shard_count = self.shard_count;
        (0..).filter(move |key: &u64| {
            let owner = &owners[shard_of(&key.to_string(), shard_count) as usize];
            owner
                .as_ref()
                .is_some_and(|owner| owner.name() == NODE_NAMES[node])
        })
    }
}
