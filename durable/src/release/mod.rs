//! The check that a release has the code for the data and the pending work in the store.
//!
//! # Design
//!
//! Each node merges what it starts into a small catalog in the store. Only if the catalog lists
//! something that this release lacks does the node scan for the work that needs it. So commands
//! pay nothing, and a normal start reads only the catalog.
//!
//! Nodes of another release can add such work after the scan. The scan is therefore repeated until
//! they are gone, and only then does the catalog forget the entry. A node that has become ready
//! stays so: otherwise one timer could take all nodes out of service at once. It logs the error and
//! gives up its shards, and the deployment stops at the next node.

mod catalog;
mod check;
mod survey;

pub(crate) use catalog::NAME as CATALOG_TYPE;
pub use check::{CheckedNode, ReleaseCheck};
pub use survey::Retired;
