//! Loading, validation and hot reloading of configuration files.
//!
//! See the [`registry`](super) module for the file format.
//!
//! # Design
//!
//! Serde stops at the first error and discards source locations. TOML and JSON are therefore parsed
//! into one tree with byte ranges, which is checked against a table of keys (`FieldSpec`) to
//! collect every error. The JSON schema and the table in the docs are generated from that table or
//! tested against it, so a key is added in one place. schemars would need structs that nothing else
//! uses. Values are validated only by the policies themselves, and the `diagnostic` module maps
//! their errors to keys.

mod changes;
mod diagnostic;
mod document;
mod error;
mod field_spec;
mod json;
mod json_schema;
mod key_specs;
mod load;

mod read_file;
mod settings;
mod settings_to_builder;
mod syntax_tree;
mod toml;
mod watcher;

pub use changes::{ConfigChange, ConfigChanges};
pub use diagnostic::{Diagnostic, Diagnostics, MAX_DIAGNOSTICS};
pub use error::ConfigError;
pub use json_schema::schema;
pub(super) use load::FileConfig;
pub use read_file::MAX_FILE_SIZE;
pub use watcher::ConfigWatcher;

#[cfg(test)]
#[cfg(not(greenroom_loom))]
mod tests;
