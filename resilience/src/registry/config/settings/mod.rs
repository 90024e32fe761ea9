//! The settings of a pipeline as serde structs, and their conversion to builders.
//!
//! Every field is optional, because a set of defaults need not be complete. The doc comments of the
//! fields become the descriptions in the JSON schema.

mod breaker;
mod invalid;
mod limits;
mod overload;
mod pipeline;
mod retry;
mod values;

pub(super) use invalid::InvalidSetting;
pub(super) use pipeline::Settings;
pub(super) use values::HumanDuration;
