//! [`ConfigWatcher`]: reloads a configuration file by polling it.
//!
//! # Design
//!
//! The watcher polls because file change notifications differ between platforms and are lost on
//! network file systems, and reading a few KiB is cheap.

use std::path::PathBuf;
use std::time::Duration;

use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep_until};

use super::changes::ConfigChanges;
use super::error::ConfigFileError;
use super::read_file;
use crate::registry::Registry;

/// The default poll interval: responsive enough for manual edits, and negligible work for a file of
/// a few KiB.
const DEFAULT_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A watcher that polls a configuration file and reloads it when its contents change.
///
/// The watcher compares contents rather than modification times, which some tools reset and some
/// file systems round to seconds. It loads the file only after two consecutive reads return the
/// same contents. A partially written file is therefore not loaded, unless the writer stalls for
/// longer than the [poll interval](Self::poll_interval).
///
/// The watcher runs only while [`changed`](Self::changed) is awaited, usually in a dedicated task:
///
/// ```no_run
/// # async fn run() {
/// use greenroom_resilience::registry::Registry;
///
/// let registry = Registry::new();
/// registry.load("pipelines.toml").expect("the initial configuration is valid");
/// let mut watcher = registry.watch("pipelines.toml");
/// tokio::spawn(async move {
///     loop {
///         match watcher.changed().await {
///             Ok(changes) => println!("{changes}"),
///             Err(error) => eprintln!("failed to reload the configuration:\n{error}"),
///         }
///     }
/// });
/// # }
/// ```
#[derive(Debug)]
pub struct ConfigWatcher {
    registry: Registry,
    path: PathBuf,
    poll_interval: Duration,
    next_poll: Option<Instant>,
    /// The result of the most recent read of the watched file.
    last_read: Option<ReadResult>,
    /// The most recent version of the file that was loaded or reported as an error, kept so that it
    /// is not processed twice.
    last_processed: Option<ReadResult>,
}

/// The contents of the file, or the message of the read error.
type ReadResult = Result<String, String>;

impl ConfigWatcher {
    pub(super) const fn new(registry: Registry, path: PathBuf) -> Self {
        Self {
            registry,
            path,
            poll_interval: DEFAULT_POLL_INTERVAL,
            next_poll: None,
            last_read: None,
            last_processed: None,
        }
    }

    /// Sets the interval between reads of the file. Values below 1 ms are raised to 1 ms. Default:
    /// 1 s.
    #[must_use]
    pub fn poll_interval(mut self, interval: Duration) -> Self {
        self.poll_interval = interval.max(Duration::from_millis(1));
        self
    }

    /// Waits until a new version of the file changes the registry or fails to load, and returns the
    /// result. Each version is reported once, so a file that stays invalid or missing is not
    /// reported again.
    ///
    /// The file is read on tokio's blocking thread pool, so a slow disk does not stall other tasks.
    ///
    /// # Errors
    ///
    /// Returns a [`ConfigFileError`] if the file cannot be read or is invalid. The registry is then
    /// unchanged, and the file is loaded again when its contents change.
    ///
    /// # Panics
    ///
    /// Panics if polled outside a tokio runtime that has timers enabled.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe. Dropping the future and calling it again loses no change.
    pub async fn changed(&mut self) -> Result<ConfigChanges, ConfigFileError> {
        loop {
            let next_poll = *self.next_poll.get_or_insert_with(Instant::now);
            sleep_until(next_poll).await;

            let path = self.path.clone();
            let read = spawn_blocking(move || read_file::read(&path)).await;
            self.next_poll = Some(Instant::now() + self.poll_interval);

            // The blocking task is canceled only when the runtime shuts down, which also stops this
            // task.
            let Ok(read) = read else { continue };
            if let Some(result) = self.handle_read(read) {
                return result;
            }
        }
    }

    fn handle_read(
        &mut self,
        read: Result<String, ConfigFileError>,
    ) -> Option<Result<ConfigChanges, ConfigFileError>> {
        let current = match &read {
            Ok(text) => Ok(text.clone()),
            Err(error) => Err(error.to_string()),
        };

        let previous = self.last_read.replace(current);
        let is_stable = self.last_read == previous;
        let is_processed = self.last_read == self.last_processed;
        if !is_stable || is_processed {
            return None;
        }

        self.last_processed.clone_from(&self.last_read);
        let name = read_file::display_name(&self.path);
        match read.and_then(|text| self.registry.load_str(&name, &text)) {
            Ok(changes) if changes.is_empty() => None,
            result => Some(result),
        }
    }
}
