//! Exactly-once projections into PostgreSQL.

mod failures;
mod feed;
pub(crate) mod fixture;
mod pooler;
mod read_model;
mod restores;
mod states;
