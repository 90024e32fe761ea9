//! Tests that run the examples as child processes.

mod cluster_page;
mod http_service;
mod script;
mod wordcount;
