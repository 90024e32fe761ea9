//! The schema test: compares what an application stores and sends with a checked-in file.
//!
//! | Step | Modules |
//! | --- | --- |
//! | Describe the types that the setup function has registered | `release`, `tracer`, `place` |
//! | Describe what a decoder shows only by its errors | `variations`, `parts`, `next_version` |
//! | Read and write the description | `description`, `file` |
//! | Upgrade: run the real decoders, migrations and `apply` on old data | `samples`, `histories` |
//! | Show which of two equal values `apply` uses | `other_values` |
//! | Rollback: apply the rules of the codec to the two descriptions | `gaps` |
//! | Decide and report | `comparison`, `record_check`, `finding`, `check` |

mod cbor;
mod check;
mod comparison;
mod description;
mod file;
mod finding;
mod gaps;
mod histories;
mod next_version;
mod other_values;
mod parts;
mod place;
mod record_check;
mod release;
mod samples;
mod tracer;
mod variations;

pub use check::{Schema, SchemaExt};
