//! Configuration files: what is in them, how they are read, and how a registry follows them.
//!
//! See the [module above](super) for what a file can say.

mod changes;
mod diagnostic;
mod document;
mod error;
mod field;
mod fields;
mod file;
mod json;
mod load;
mod pipelines;
mod schema;
mod settings;
mod toml;
mod tree;
mod watcher;

pub use changes::{ConfigChange, ConfigChanges};
pub use diagnostic::{Diagnostic, Diagnostics, MAX_DIAGNOSTICS};
pub use error::ConfigError;
pub use file::MAX_FILE_SIZE;
pub(super) use load::FileConfig;
pub use schema::schema;
pub use watcher::ConfigWatcher;

#[cfg(test)]
#[cfg(not(greenroom_loom))]
mod tests;
