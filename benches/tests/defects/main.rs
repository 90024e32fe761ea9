//! Reproductions of defects in other resilience libraries. Each test passes while the library has
//! the defect, and is paired with a test that greenroom does not have it. README.md lists them.

mod bursts;
mod half_open;
mod hot_path;
mod jitter;
mod keys;
mod late_outcomes;
mod layers;
mod lock;
mod metrics;
mod support;
mod window;
