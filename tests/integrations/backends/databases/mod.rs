//! A cluster whose shards are divided among several PostgreSQL databases.

mod fixture;
mod lists;
mod moves;
mod outages;
