//! Tests for `ConfigWatcher`.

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
    /// Writes `text` to a temporary file, loads it and watches it.
    fn new(text: &str) -> Self {
        let dir = tempfile::tempdir().expect("a temporary directory can be created");
        let path = dir.path().join("pipelines.toml");
        fs::write(&path, text).expect("the file is writable");

        let registry = Registry::new();
        registry.load(&path).expect("the configuration is valid");

        let watcher = registry.watch(&path).poll_interval(ms(100));
        Self {
            _dir: dir,
            path,
            registry,
            watcher,
        }
    }

    fn write(&self, text: &str) {
        fs::write(&self.path, text).expect("the file is writable");
    }

    /// Returns the watcher's next result, or `None` if there is none within 10 s.
    async fn next_change(&mut self) -> Option<Result<String, String>> {
        let result = timeout(secs(10), self.watcher.changed()).await.ok()?;
        let text = |error: ConfigFileError| error.to_string();
        Some(result.map(|changes| changes.to_string()).map_err(text))
    }

    async fn next_error(&mut self) -> String {
        let result = self
            .next_change()
            .await
            .expect("the watcher reports the change");
        let error = result.expect_err("the file is rejected");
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
    let result = fixture
        .next_change()
        .await
        .expect("the watcher reports the change");
    assert_eq!(result, Ok("shop: timeout: \"2s\" -> \"3s\"".to_owned()));
}

#[tokio::test(start_paused = true)]
async fn invalid_file_is_reported_once_and_reloaded_when_fixed() {
    let mut fixture = Fixture::new(VALID);
    let path = fixture.path.clone();

    let large = "#".repeat(10_000_000);
    for (bad, expected) in [
        ("", ": configuration file is empty"),
        ("[instances.sh", ":1:"),
        (
            "[instances.shop]\ntimeout = \"2 parsecs\"\n",
            ":2:11: instances.shop.timeout: invalid value",
        ),
        (large.as_str(), ": configuration file exceeds the limit"),
    ] {
        fixture.write(bad);
        let error = fixture.next_error().await;
        assert!(error.starts_with(expected), "{error}");
        assert_eq!(
            fixture.next_change().await,
            None,
            "{expected} should be reported once"
        );
        assert!(fixture.registry.get("shop").is_some());

        fixture.write(VALID);
        assert_eq!(
            fixture.next_change().await,
            None,
            "restoring the file should change nothing"
        );
    }

    fs::remove_file(&path).expect("the file exists");
    assert!(
        fixture.next_error().await.starts_with(": "),
        "a missing file should be reported"
    );
    assert_eq!(fixture.next_change().await, None);

    fixture.write(&config_with_timeout("4s"));
    let result = fixture
        .next_change()
        .await
        .expect("the watcher reports the change");
    assert_eq!(result, Ok("shop: timeout: \"2s\" -> \"4s\"".to_owned()));
}

#[tokio::test(start_paused = true)]
async fn file_replaced_by_rename_is_loaded_completely() {
    let mut fixture = Fixture::new(VALID);
    let new = fixture.path.with_extension("new");
    for seconds in 3..9 {
        fs::write(&new, config_with_timeout(&format!("{seconds}s"))).expect("the file is writable");
        fs::rename(&new, &fixture.path).expect("the file can be renamed");
        let result = fixture
            .next_change()
            .await
            .expect("the watcher reports the change");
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

    // The file grows by a few bytes between any two polls.
    let writer = tokio::spawn(async move {
        for end in (0..=text.len()).step_by(7).chain([text.len()]) {
            fs::write(&path, &text[..end]).expect("the file is writable");
            tokio::time::sleep(ms(60)).await;
        }
    });

    let result = fixture
        .next_change()
        .await
        .expect("the watcher reports the change");
    assert_eq!(
        result,
        Ok("+ other\nshop: timeout: \"2s\" -> \"5s\"".to_owned())
    );

    writer.await.expect("the task does not panic");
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

    let changes = result
        .expect("the watcher reports the change")
        .expect("the configuration is valid");
    assert_eq!(changes.to_string(), "shop: timeout: \"2s\" -> \"3s\"");
}
