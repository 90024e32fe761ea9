//! Connections to PostgreSQL for journals, entities and two-phase commit (feature `postgres`).
//!
//! A `Cluster` with the key `postgres.url` connects by itself. A [`Postgres`] value holds the same
//! kind of URL for a database of your own, which an
//! [exactly-once projection](crate::durable::Projection::exactly_once) or a
//! [`PostgresResource`](crate::two_phase::PostgresResource) writes to.
//!
//! # Examples
//!
//! ```
//! use greenroom::postgres::Postgres;
//!
//! let reports = Postgres::new("postgres://shop@db/reports?sslmode=require")?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! The guide is `docs/cluster/postgres.md` in the repository.

#[doc(inline)]
pub use greenroom_protocols::postgres::{Postgres, PostgresError};
