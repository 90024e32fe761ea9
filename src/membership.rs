//! Cluster membership and failure detection by SWIM gossip.
//!
//! Nodes find each other through a few seed addresses. A [`Membership`] lists each [`Member`], and
//! reports a [`MembershipEvent`] when one joins, leaves or fails. Get it from
//! `Cluster::membership`, or start it with a [`MembershipBuilder`]. The protocol is SWIM (Das et
//! al., 2002) with Lifeguard (Dadgar et al., 2017).
//!
//! Membership is eventually consistent: during a partition, each side declares the other down. For
//! a role that must be exclusive, use an election or a lock (feature `cluster`).
//!
//! # Examples
//!
//! ```
//! use greenroom::membership::{Membership, NotAMember};
//!
//! async fn print_members(membership: &Membership) -> Result<(), NotAMember> {
//!     for member in membership.members().await? {
//!         println!("{}", member.id.name);
//!     }
//!     Ok(())
//! }
//! ```
//!
//! The guide is `docs/cluster/membership.md` in the repository.

#[doc(inline)]
pub use greenroom_protocols::ConfigError;
#[doc(inline)]
pub use greenroom_protocols::membership::{
    BroadcastPayload, BroadcastTooLarge, GossipConfig, Member, MemberId, MemberState, Membership,
    MembershipBuilder, MembershipError, MembershipEvent, Metadata, MetadataTooLarge, NotAMember,
    SplitBrainStrategy,
};
