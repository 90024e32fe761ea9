//! Tests for loading valid and invalid configuration files.

mod diagnostics;
mod docs;
mod files;
mod inheritance;
mod reload;
mod schema;
mod settings;
mod spellings;
mod syntax;
mod watcher;

use std::time::Duration;

use super::{ConfigChanges, ConfigFileError, document};
use crate::pipeline::{CallError, Pipeline, PipelineBuilder, RejectReason};
use crate::registry::Registry;
use crate::test_support::ms;

fn secs(secs: u64) -> Duration {
    Duration::from_secs(secs)
}

/// Parses valid TOML `text`, and returns the builder of the instance `shop`.
fn parse_shop(text: &str) -> PipelineBuilder {
    let mut instances = document::parse(&"test.toml".into(), text).expect("the text is valid");
    instances
        .remove("shop")
        .expect("the instance exists")
        .builder
}

fn load(registry: &Registry, text: &str) -> ConfigChanges {
    let loaded = registry.load_str("test.toml", text);
    loaded.unwrap_or_else(|error| panic!("{error}"))
}

/// Loads invalid TOML `text`, and returns the error message.
fn error_for(text: &str) -> String {
    error_for_file("test.toml", text)
}

fn error_for_file(file: &str, text: &str) -> String {
    let result = Registry::new().load_str(file, text);
    let error = result.expect_err("the configuration is invalid");
    assert!(matches!(error, ConfigFileError::Invalid(_)), "{error:?}");
    error.to_string()
}

/// Makes a call that would succeed. Returns the reject reason, or `None` if the call is admitted.
async fn rejection(pipeline: &Pipeline) -> Option<RejectReason> {
    match pipeline.call(|| async { Ok::<_, ()>(()) }).await {
        Err(CallError::Rejected(rejected, _)) => Some(rejected.reason),
        Ok(()) | Err(CallError::Inner(..)) => None,
    }
}

async fn fail(pipeline: &Pipeline) {
    let failed = pipeline.call(|| async { Err::<(), _>("down") }).await;
    failed.expect_err("the service is down");
}
