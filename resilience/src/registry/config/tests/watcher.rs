//! A registry that follows a file.

use std::fs;
use std::path::PathBuf;

use tempfile::TempDir;
use tokio::time::{Instant, timeout};

use super::*;
use crate::registry::config::ConfigWatcher;

const VALID: &str = "[instances.shop]\ntimeout = \"2s\"\n";

struct Fixture {
    _dir: TempDir,
    path: PathBuf,
    registry: Registry,
    watcher: ConfigWatcher,
}

impl Fixture {
    /// A file that says this, loaded and watched.
    fn new(text: &str) -> Self {
        let dir = tempfile::tempdir().expect("a temporary folder");
        let path = dir.path().join("pipelines.toml");
        fs::write(&path, text).expect("it can be written");
        let registry = Registry::new();
        registry.load(&path).expect("it is right");
        let watcher = registry.watch(&path).poll_interval(ms(100));
        Self {
            _dir: dir,
            path,
            registry,
            watcher,
        }
    }

    fn write(&self, text: &str) {
        fs::write(&self.path, text).expect("it can be written");
    }

    /// What is told within ten seconds.
    async fn next_change(&mut self) -> Option<Result<String, String>> {
        let result = timeout(secs(10), self.watcher.changed()).await.ok()?;
        let text = |error: ConfigError| error.to_string();
        Some(result.map(|changes| changes.to_string()).map_err(text))
    }

    async fn next_error(&mut self) -> String {
        let result = self.next_change().await.expect("it is told");
        let error = result.expect_err("it is refused");
        let path = self.path.display().to_string();
        error.strip_prefix(&path).unwrap_or(&error).to_owned()
    }
}

fn config_with_timeout(value: &str) -> String {
    VALID.replace("2s", value)
}

#[tokio::test(start_paused = true)]
async fn change_is_reported_after_two_identical_reads() {
    let mut fixture = Fixture::new(VALID);
    assert_eq!(
        fixture.next_change().await,
        None,
        "nothing changed since it was loaded"
    );
    fixture.write(&config_with_timeout("3s"));
    let start = Instant::now();
    let expected = "shop: timeout: \"2s\" -> \"3s\"".to_owned();
    assert_eq!(fixture.next_change().await, Some(Ok(expected)));
    assert!(start.elapsed() <= ms(300), "{:?}", start.elapsed());
    assert_eq!(fixture.next_change().await, None);
}

#[tokio::test(start_paused = true)]
async fn change_before_first_poll_is_not_missed() {
    let mut fixture = Fixture::new(VALID);
    fixture.write(&config_with_timeout("3s"));
    let result = fixture.next_change().await.expect("it is told");
    assert_eq!(result, Ok("shop: timeout: \"2s\" -> \"3s\"".to_owned()));
}

#[tokio::test(start_paused = true)]
async fn invalid_file_is_reported_once_and_reloaded_when_fixed() {
    let mut fixture = Fixture::new(VALID);
    let path = fixture.path.clone();
    let large = "#".repeat(10_000_000);
    for (bad, expected) in [
        ("", ": empty"),
        ("[instances.sh", ":1:"),
        (
            "[instances.shop]\ntimeout = \"2 parsecs\"\n",
            ":2:11: instances.shop.timeout: expected",
        ),
        (large.as_str(), ": over the most"),
    ] {
        fixture.write(bad);
        let error = fixture.next_error().await;
        assert!(error.starts_with(expected), "{error}");
        assert_eq!(fixture.next_change().await, None, "{expected} is told once");
        assert!(fixture.registry.get("shop").is_some());
        fixture.write(VALID);
        assert_eq!(fixture.next_change().await, None, "it is as it was");
    }
    fs::remove_file(&path).expect("it is there");
    assert!(fixture.next_error().await.starts_with(": "), "it is away");
    assert_eq!(fixture.next_change().await, None);
    fixture.write(&config_with_timeout("4s"));
    let result = fixture.next_change().await.expect("it is told");
    assert_eq!(result, Ok("shop: timeout: \"2s\" -> \"4s\"".to_owned()));
}

#[tokio::test(start_paused = true)]
async fn file_replaced_by_rename_is_loaded_completely() {
    let mut fixture = Fixture::new(VALID);
    let new = fixture.path.with_extension("new");
    for seconds in 3..9 {
        fs::write(&new, config_with_timeout(&format!("{seconds}s"))).expect("it can be written");
        fs::rename(&new, &fixture.path).expect("it can be renamed");
        let result = fixture.next_change().await.expect("it is told");
        let expected = format!("shop: timeout: \"{}s\" -> \"{seconds}s\"", seconds - 1);
        assert_eq!(result, Ok(expected));
    }
}

#[tokio::test(start_paused = true)]
async fn partially_written_file_is_not_loaded() {
    let mut fixture = Fixture::new(VALID);
    let full_text = format!(
        "{}[instances.other]\ntimeout = \"3s\"\n",
        config_with_timeout("5s")
    );
    let path = fixture.path.clone();
    let text = full_text.clone();
    // Longer by some bytes between any two readings.
    let writer = tokio::spawn(async move {
        for end in (0..=text.len()).step_by(7).chain([text.len()]) {
            fs::write(&path, &text[..end]).expect("it can be written");
            tokio::time::sleep(ms(60)).await;
        }
    });
    let result = fixture.next_change().await.expect("it is told");
    assert_eq!(
        result,
        Ok("+ other\nshop: timeout: \"2s\" -> \"5s\"".to_owned())
    );
    writer.await.expect("no panic");
}

#[tokio::test(start_paused = true)]
async fn changed_is_cancel_safe() {
    let mut fixture = Fixture::new(VALID);
    fixture.write(&config_with_timeout("3s"));
    let mut result = None;
    for _ in 0..50 {
        result = timeout(ms(30), fixture.watcher.changed()).await.ok();
        if result.is_some() {
            break;
        }
    }
    let changes = result.expect("it is told").expect("it is right");
    assert_eq!(changes.to_string(), "shop: timeout: \"2s\" -> \"3s\"");
}
