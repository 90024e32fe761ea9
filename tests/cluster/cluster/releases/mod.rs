//! Changes to a deployed service.

mod changed_sagas;
mod rebuild;
mod rollout;
mod schema;
#[cfg(feature = "long")]
mod schema_foreign_types;
#[cfg(feature = "long")]
mod schema_types;
mod stranded;
