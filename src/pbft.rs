//! State machine replication that tolerates Byzantine faults, with PBFT.
//!
//! Start with the [guide].

#[doc(inline)]
pub use greenroom_protocols::pbft::{
    Pbft, PbftConfig, PbftError, PbftStatus, PublicKey, SigningKey, guide,
};
