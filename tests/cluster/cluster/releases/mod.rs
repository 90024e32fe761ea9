//! Changes to a deployed service.

mod changed_sagas;
mod rebuild;
mod rollout;
mod schema;
mod schema_foreign_types;
mod schema_types;
mod stranded;
