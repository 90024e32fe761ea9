//! Tests of the `postgres` module with each driver, against a real PostgreSQL server.

#![cfg(unix)]

mod conflicts;
mod database;
mod driver;
mod locks;
mod lost_connections;
mod lost_transactions;
mod pgbouncer;
mod proxy;
mod rollbacks;
mod statements;
mod timeouts;
mod unavailable;
mod user_code;
