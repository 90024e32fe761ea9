//! What an operator sees in the logs and the metrics.

mod logs;
mod metrics;
