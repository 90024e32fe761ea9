//! Tests that run the examples as child processes.

mod cluster_dashboard;
mod headless;
mod http_service;
mod wordcount;
