//! Lets the hosts of the protocols read settings, whose fields users must not see.

#[cfg(feature = "consensus")]
use std::time::Duration;

#[cfg(feature = "consensus")]
use greenroom_machine::NodeName;

#[cfg(feature = "consensus")]
use crate::cache::DistributedCacheConfig;
#[cfg(feature = "consensus")]
use crate::crdt::replicator::{ReplicatorConfig, ValueStorage};
use crate::gossip::GossipConfig;
#[cfg(feature = "consensus")]
use crate::raft::RaftConfig;
#[cfg(feature = "consensus")]
use crate::sharding::ShardingConfig;
#[cfg(feature = "consensus")]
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

#[cfg(feature = "consensus")]
values!(DistributedCacheConfig => DistributedCacheValues {
    max_bytes: u64,
    max_value_bytes: usize,
    load_timeout: Duration,
    retained_invalidations: usize,
});

#[cfg(feature = "consensus")]
values!(ReplicatorConfig => ReplicatorValues {
    storage: ValueStorage,
    initial_nodes: Vec<NodeName>,
    request_timeout: Duration,
});

values!(GossipConfig => GossipValues {
    max_piggyback_bytes: usize,
    max_members: usize,
});

#[cfg(feature = "consensus")]
values!(RaftConfig => RaftValues {
    heartbeat_interval: Duration,
    election_timeout_min: Duration,
    election_timeout_max: Duration,
    max_command_size: u32,
    max_size_per_msg: usize,
});

#[cfg(feature = "consensus")]
values!(ShardingConfig => ShardingValues {
    shard_count: u32,
    lease_duration: Duration,
    buffer_size: usize,
    handoff_timeout: Duration,
    impaired_handoff_timeout: Duration,
    max_clock_offset: Duration,
});

#[cfg(feature = "consensus")]
values!(TwoPhaseConfig => TwoPhaseValues {
    resend_interval: Duration,
    prepare_timeout: Duration,
    max_in_flight: usize,
    request_retention: Duration,
    first_epoch: u64,
});
