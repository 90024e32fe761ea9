//! State machine replication that tolerates Byzantine faults, with PBFT.
//!
//! A [`Pbft`] group replicates a [`StateMachine`](crate::replicated_log::StateMachine) on 3f+1
//! replicas, and stays correct while up to f of them lie or stay silent. Each member signs its
//! messages with a [`SigningKey`], and its [`PbftConfig`] lists the [`PublicKey`] of each replica.
//! The protocol is that of Castro and Liskov, *Practical Byzantine Fault Tolerance* (OSDI 1999).
//!
//! # Examples
//!
//! ```
//! use greenroom::pbft::PbftConfig;
//! use greenroom::prelude::*;
//! use greenroom::replicated_log::{KeyValue, KvCommand};
//!
//! # #[cfg(feature = "cluster")]
//! async fn register_car(cluster: &Cluster, config: PbftConfig) -> ActorResult {
//!     let owners = cluster.pbft::<KeyValue>("owners", config).await?;
//!
//!     let put = KvCommand::Put("car".to_owned(), b"Ada".to_vec());
//!     let response = owners.propose(&put).await?;
//!     Ok(())
//! }
//! ```
//!
//! The guide is `docs/cluster/pbft.md` in the repository.

#[doc(inline)]
pub use greenroom_protocols::pbft::{
    Pbft, PbftConfig, PbftError, PbftStatus, PublicKey, SigningKey,
};
