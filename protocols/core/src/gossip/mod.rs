//! Who is there: membership of a cluster by gossip.
//!
//! [`Gossip`] is the machine. Each node probes another one in each period, and what it finds out
//! travels with the messages that it sends anyhow: SWIM, by Das, Gupta and Motivala (2002), with
//! the additions of Lifeguard, by Dadgar, Phillips and Currey (2018), which keep a slow node from
//! calling others dead.
//!
//! Two numbers tell what holds. A [`NodeGeneration`](greenroom_machine::NodeGeneration) names one life of a
//! node, and to be down is final for it. Within a life, the *incarnation* rises each time that the
//! node contradicts a suspicion.

mod anti_entropy;
mod broadcast;
mod config;
mod dedup;
mod down_events;
mod health;
mod machine;
mod member;
mod message;
mod metadata;
mod phi_accrual;
mod probe;
mod refute;
mod stats;
mod suspicion;
mod table;
mod update;

pub use config::{GossipConfig, GossipConfigError};
pub use machine::{Event, Gossip, Input, Output};
pub use member::{Member, MemberId, MemberState};
pub use message::{
    Body, Broadcast, BroadcastPayload, BroadcastTooLarge, DecodeError, Message, RangeSummary,
    RejectReason, SyncRange, Update,
};
pub use metadata::{Metadata, MetadataTooLarge};
pub use stats::Stats;

#[cfg(test)]
mod tests;
