//! Cluster membership and failure detection by gossip.
//!
//! [`Gossip`] is a sans-I/O state machine that implements SWIM (Das, Gupta and Motivala, 2002).
//! Each node probes one member per probe interval and piggybacks membership updates on its
//! messages. The Lifeguard extensions (Dadgar, Phillips and Currey, 2018) keep a slow node from
//! declaring healthy members down. Unlike in SWIM, a node probes only its neighbors on a ring, and
//! all members when several fail at once.
//!
//! Two values order the updates about a node. Its *generation*
//! ([`NodeGeneration`](greenroom_machine::NodeGeneration)) changes when it restarts or rejoins, and
//! being declared down is final for a generation. Within a generation, its *incarnation* increases
//! each time it refutes a suspicion.

mod anti_entropy;
mod config;
mod dissemination;
mod down_event_batch;
mod inbox;
mod incoming;
mod local_health;
mod machine;
mod member;
mod member_table;
mod message;
mod metadata;
mod outbox;
mod phi_accrual;
mod probe;
mod random;
mod reconnect;
mod ring;
mod self_updates;
mod stats;
mod suspicion;
mod sweep;

pub use config::GossipConfig;
pub use machine::{Gossip, Input, MembershipEvent, Output};
pub use member::{Member, MemberId, MemberState};
pub use message::{
    Body, BroadcastPayload, BroadcastTooLarge, DecodeError, Message, RangeSummary, RejectReason,
    Route, Side, SyncRange, Update,
};
pub use metadata::{Metadata, MetadataTooLarge};
pub use outbox::MAX_PENDING_BROADCASTS;
pub use stats::GossipStats;

#[cfg(test)]
mod tests;
