//! Configuration files, right and wrong, and what a registry makes of them.

mod diagnostics;
mod docs;
mod files;
mod inheritance;
mod reload;
mod schema;
mod settings;
mod syntax;
mod watcher;

use std::sync::Arc;
use std::time::Duration;

use super::diagnostic::DiagnosticCollector;
use super::document::{self, Instances};
use super::{ConfigChanges, ConfigError};
use crate::pipeline::{CallError, Pipeline, PipelineBuilder, RejectReason};
use crate::registry::Registry;

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

fn secs(secs: u64) -> Duration {
    Duration::from_secs(secs)
}

/// What a TOML file says, if nothing is wrong in it.
fn parse_valid(text: &str) -> Instances {
    let file: Arc<str> = "test.toml".into();
    let mut diagnostics = DiagnosticCollector::new(text);
    let instances = document::parse(&file, text, None, &mut diagnostics).expect("it is TOML");
    assert!(diagnostics.is_empty(), "{}", diagnostics.finish(file));
    instances
}

/// The pipeline `shop` of a file that has only that.
fn parse_shop(text: &str) -> PipelineBuilder {
    let mut instances = parse_valid(text);
    instances.remove("shop").expect("it is there").builder
}

fn load(registry: &Registry, text: &str) -> ConfigChanges {
    let loaded = registry.load_str("test.toml", text);
    loaded.unwrap_or_else(|error| panic!("{error}"))
}

/// All that is wrong, a line for each.
fn diagnostics_for(text: &str) -> Vec<String> {
    diagnostics_for_file("test.toml", text)
}

fn diagnostics_for_file(file: &str, text: &str) -> Vec<String> {
    let result = Registry::new().load_str(file, text);
    let error = result.expect_err("something is wrong");
    assert!(matches!(error, ConfigError::Invalid(_)), "{error:?}");
    error.to_string().lines().map(str::to_owned).collect()
}

/// Why a pipeline rejects a call that would succeed; `None` if it doesn't.
async fn rejection(pipeline: &Pipeline) -> Option<RejectReason> {
    match pipeline.call(|| async { Ok::<_, ()>(()) }).await {
        Err(CallError::Rejected(rejected)) => Some(rejected.reason),
        Ok(()) | Err(CallError::Inner(..)) => None,
    }
}

async fn fail(pipeline: &Pipeline) {
    let failed = pipeline.call(|| async { Err::<(), _>("down") }).await;
    failed.expect_err("it is down");
}
