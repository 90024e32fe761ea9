//! Cluster membership and failure detection by SWIM gossip.
//!
//! Start with the [guide].

#[doc(inline)]
pub use greenroom_protocols::ConfigError;
#[doc(inline)]
pub use greenroom_protocols::membership::{
    BroadcastPayload, BroadcastTooLarge, GossipConfig, Member, MemberId, MemberState, Membership,
    MembershipBuilder, MembershipError, MembershipEvent, Metadata, MetadataTooLarge, NotAMember,
    SplitBrainStrategy, guide,
};
