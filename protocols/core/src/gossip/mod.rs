//! Cluster membership and failure detection by gossip.
//!
//! [`Gossip`] is a sans-I/O state machine that implements SWIM (Das, Gupta and Motivala, 2002).
//! Each node probes one member per probe interval and piggybacks membership updates on its
//! messages. The Lifeguard extensions (Dadgar, Phillips and Currey, 2018) keep a slow node from
//! declaring healthy members down.
//!
//! Two values order the updates about a node. Its *generation*
//! ([`NodeGeneration`](greenroom_machine::NodeGeneration)) changes when it restarts or rejoins, and
//! being declared down is final for a generation. Within a generation, its *incarnation* increases
//! each time it refutes a suspicion.

mod anti_entropy;
mod broadcast;
mod config;
mod dedup;
mod down_event_batch;
mod incoming;
mod local_health;
mod machine;
mod member;
mod member_table;
mod message;
mod metadata;
mod phi_accrual;
mod probe;
mod self_updates;
mod stats;
mod suspicion;

pub use config::GossipConfig;
pub use machine::{Gossip, Input, MembershipEvent, Output};
pub use member::{Member, MemberId, MemberState};
pub use message::{
    Body, Broadcast, BroadcastPayload, BroadcastTooLarge, DecodeError, Message, RangeSummary,
    RejectReason, SyncRange, Update,
};
pub use metadata::{Metadata, MetadataTooLarge};
pub use stats::GossipStats;

#[cfg(test)]
mod tests;
