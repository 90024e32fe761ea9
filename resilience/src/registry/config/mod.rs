//! Loading, validation and hot reloading of configuration files.
//!
//! [`Registry::load`](crate::Registry::load) loads a TOML or JSON file once, and
//! [`Registry::watch`](crate::Registry::watch) reloads it when it changes. A valid file results in
//! [`ConfigChanges`]. An invalid one changes nothing, and results in a [`ConfigFileError`].
//!
//! The file format is described in `docs/resilience/registry.md` in the repository.
//!
//! # Examples
//!
//! ```
//! use greenroom_resilience::Registry;
//!
//! let config = r#"
//!     [instances.inventory]
//!     retry = { max_attempts = 3 }
//!     idempotent = false
//! "#;
//!
//! let changes = Registry::new().load_str("pipelines.toml", config)?;
//! assert_eq!(changes.to_string(), "+ inventory");
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Design
//!
//! Each policy has a serde struct that is applied to the policy's builder. The structs check key
//! names and types, and the JSON schema is derived from them. Values are validated only by the
//! policies themselves, so a file accepts the same values as code.

mod changes;
mod diagnostic;
mod document;
mod error;
mod format;
mod load;
mod read_file;
mod settings;
mod watcher;

pub use changes::{ConfigChange, ConfigChanges};
pub use diagnostic::Diagnostic;
pub use error::ConfigFileError;
pub(super) use load::FileConfig;
pub use read_file::MAX_FILE_SIZE;
pub use watcher::ConfigWatcher;

#[cfg(test)]
#[cfg(not(greenroom_loom))]
mod tests;
