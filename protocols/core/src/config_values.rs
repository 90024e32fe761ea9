//! Lets the hosts of the protocols read settings, whose fields users must not see.

use std::time::Duration;

use greenroom_machine::NodeName;

use crate::cache::DistributedCacheConfig;
use crate::crdt::replicator::{ReplicatorConfig, ValueStorage};
use crate::gossip::GossipConfig;
use crate::raft::RaftConfig;
use crate::sharding::ShardingConfig;
use crate::two_phase::TwoPhaseConfig;

macro_rules! values {
    ($config:ident => $values:ident { $($field:ident: $type:ty,)* }) => {
        #[derive(Debug)]
        pub struct $values {
            $(pub $field: $type,)*
        }

        impl $config {
            /// Returns a copy of the settings that other crates need. The setters already have
            /// their names.
            #[doc(hidden)]
            #[inline]
            pub fn values(&self) -> $values {
                $values { $($field: self.$field.clone(),)* }
            }
        }
    };
}

values!(DistributedCacheConfig => DistributedCacheValues {
    max_bytes: u64,
    max_value_bytes: usize,
    load_timeout: Duration,
    retained_invalidations: usize,
});

values!(ReplicatorConfig => ReplicatorValues {
    storage: ValueStorage,
    initial_nodes: Vec<NodeName>,
    request_timeout: Duration,
});

values!(GossipConfig => GossipValues {
    max_piggyback_bytes: usize,
    max_members: usize,
});

values!(RaftConfig => RaftValues {
    heartbeat_interval: Duration,
    election_timeout_min: Duration,
    election_timeout_max: Duration,
    max_command_size: u32,
    max_size_per_msg: usize,
});

values!(ShardingConfig => ShardingValues {
    shard_count: u32,
    lease_duration: Duration,
    buffer_size: usize,
    handoff_timeout: Duration,
    impaired_handoff_timeout: Duration,
    max_clock_offset: Duration,
});

values!(TwoPhaseConfig => TwoPhaseValues {
    resend_interval: Duration,
    prepare_timeout: Duration,
    max_in_flight: usize,
    first_epoch: u64,
});
