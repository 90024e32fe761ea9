//! Tests that run the examples as child processes.

mod cluster_dashboard;
mod http_service;
mod programs;
mod sqlx_service;
mod websocket_chat;
mod wordcount;
