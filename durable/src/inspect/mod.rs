//! A node's view of its cluster, for operators and dashboards.
//!
//! Register a node's components with an [`Inspector`], which queries all of them concurrently. The
//! result is a serializable [`ClusterInfo`]. With the `axum` feature, `Inspector::routes` serves it
//! as JSON from a router that you can merge into your own. With the `metrics` feature,
//! `Inspector::report_metrics` reports it through the `metrics` facade. To inspect the node's
//! actors, use [`System::inspect`](greenroom::System::inspect). To read the journals of a stopped
//! node, use [`list_journals`] and [`dump_journal`].
//!
//! ```
//! use greenroom::System;
//! use greenroom::remote::Node;
//! use greenroom::membership::Membership;
//! use greenroom::unstable::inspect::Inspector;
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let system = System::new("shop");
//! let node = Node::builder("anna", "127.0.0.1:0").start(&system).await?;
//! let membership = Membership::builder(&node).start(&system).await?;
//!
//! let inspector = Inspector::default().membership(&membership);
//! assert_eq!(inspector.snapshot().await.members["anna"], "alive");
//! # system.shutdown().await?; Ok(()) }
//! ```

mod inspector;
#[cfg(feature = "metrics")]
mod metrics;

pub use crate::saga::info::SagasInfo;
pub use greenroom_protocols::internal::{
    DumpError, JournalInfo, JournalItem, dump_journal, list_journals,
};
pub use greenroom_protocols::internal::{LatencyBucket, ReplicaInfo};
pub use greenroom_protocols::internal::{Sample, Statistics};
pub use inspector::{CertificateInfo, ClusterInfo, Inspector};
