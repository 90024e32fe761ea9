//! Tests of the public API of `greenroom-cluster`.

mod components;
mod config;
mod data_dir;
mod health;
mod seeds;
mod shop;
