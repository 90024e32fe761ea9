//! [`ReleaseCheck`]: the task that compares a node's release with the store, and its verdict.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use greenroom::Failure;
use greenroom_protocols::host::Retry;
use greenroom_resilience::logging;
use greenroom_resilience::unstable::WarningLimiter;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use super::catalog::{Catalog, Names, checksum};
use super::survey::{Release, Retired, Survey};
use crate::error::CommandError;
use crate::runtime::EntityRuntime;
use crate::runtime::registered::RegisteredType;
use crate::saga::is_shared_by_choreographies;
use crate::workers::waiting::RETRY_DELAYS;

/// For how long a node must have started nothing before the types that it lacks count as missing.
/// An application does not say when its setup is complete.
const QUIET_TIME: Duration = Duration::from_secs(1);

/// The least time between two scans. No event reports the work in the shards of other nodes.
const SCAN_INTERVAL: Duration = Duration::from_secs(5);

/// How many times as long as a scan the pause after it is, which bounds the load on the store.
const PAUSE_FACTOR: u32 = 20;

/// The time limit for reading the catalog, which the start of a type waits for. It outlasts an
/// election.
const READ_TIMEOUT: Duration = Duration::from_secs(4);

/// The time limit for reading or creating the ID of the data, which races with other writers.
const DATA_ID_TIMEOUT: Duration = Duration::from_secs(10);

const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// What a [`ReleaseCheck`] needs from its node.
pub trait CheckedNode: Send + Sync {
    /// Returns the name of the node.
    fn name(&self) -> &str;

    /// Returns the names of the members of the cluster.
    fn members(&self) -> BoxFuture<'_, Result<Names, Failure>>;

    /// Returns whether a component is starting.
    fn is_starting(&self) -> bool;

    /// Sets whether the node should leave its shards to others.
    fn set_strands_work(&self, strands_work: bool);
}

/// Checks that a node has the code for what is in the store. Cheap to clone.
#[derive(Clone, Default)]
pub struct ReleaseCheck {
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    release_changed: Notify,
    /// Notified after a read of the catalog, and after each round.
    progressed: Notify,
}

#[derive(Default)]
struct State {
    release: Release,
    catalog: Option<Catalog>,
    /// The revision of the release that the last round has checked.
    checked: Option<u64>,
    /// The revision with which the node became ready.
    passed: Option<u64>,
    verdict: Verdict,
    /// Why the last round has failed.
    error: Option<String>,
    /// Whether the store has several databases. A node must be able to start while one is down.
    tolerates_errors: bool,
}

#[derive(Default)]
struct Verdict {
    findings: Vec<String>,
    /// The types that the node may still start.
    awaited: Names,
    has_gaps: bool,
}

impl ReleaseCheck {
    /// Includes the types that `runtime` starts from now on.
    pub fn attach(&self, runtime: &EntityRuntime) {
        self.shared.state.lock().tolerates_errors = runtime.partitions().count() > 1;

        let shared = Arc::downgrade(&self.shared);
        runtime.before_hosting(Box::new(move |registered| {
            let shared = shared.upgrade();
            Box::pin(async move {
                if let Some(shared) = shared {
                    shared.add_type(&registered).await;
                }
            })
        }));
    }

    /// Notes that the node lacks `retired` on purpose.
    pub fn retire(&self, retired: Retired) {
        self.shared.change_release(|release| {
            release.retired.insert(retired);
        });
    }

    /// Describes the work that the release would strand.
    #[must_use]
    pub fn findings(&self) -> Vec<String> {
        self.shared.state.lock().verdict.findings.clone()
    }

    /// Returns why the node must not be ready.
    #[must_use]
    pub fn problems(&self) -> Vec<String> {
        let state = self.shared.state.lock();
        if state.passed == Some(state.release.revision) {
            return Vec::new();
        }

        let Verdict {
            findings, awaited, ..
        } = &state.verdict;
        if !findings.is_empty() {
            return findings.clone();
        }

        match &state.error {
            Some(_) if state.tolerates_errors => Vec::new(),
            Some(error) => vec![format!(
                "the release cannot be compared with the store: {error}"
            )],
            None if awaited.is_empty() => {
                vec!["the release is being compared with the store".to_owned()]
            }
            None => vec![format!("the node has not started {awaited:?} yet")],
        }
    }

    /// Returns the ID of the cluster's data. It is in the catalog, so backups and exports keep it.
    /// The first call records `initial`, or else a random ID.
    ///
    /// # Errors
    ///
    /// Fails if the store is unavailable for 10 s.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it can be called again.
    pub fn data_id(
        &self,
        runtime: &EntityRuntime,
        initial: Option<String>,
    ) -> BoxFuture<'static, Result<String, Failure>> {
        let shared = Arc::clone(&self.shared);
        let runtime = runtime.clone();

        Box::pin(async move {
            let retry = Retry::new(RETRY_DELAYS, runtime.system()).limit(DATA_ID_TIMEOUT / 2);
            let attempt = || shared.read_or_record_data_id(&runtime, initial.clone());
            timeout(DATA_ID_TIMEOUT, retry.run(attempt, |_| true))
                .await
                .map_err(|_| Failure::message("the store does not respond"))?
        })
    }

    /// Runs the check until the future is dropped.
    pub fn run<'a>(
        &'a self,
        runtime: &'a EntityRuntime,
        node: &'a dyn CheckedNode,
    ) -> BoxFuture<'a, ()> {
        let checker = Checker {
            shared: &self.shared,
            runtime,
            node,
            quiet_revision: None,
            warnings: WarningLimiter::new(LOG_INTERVAL),
        };
        Box::pin(checker.run())
    }
}

impl Shared {
    fn change_release(&self, change: impl FnOnce(&mut Release)) -> u64 {
        let mut state = self.state.lock();
        change(&mut state.release);
        state.release.revision += 1;
        self.release_changed.notify_one();
        state.release.revision
    }

    async fn read_or_record_data_id(
        &self,
        runtime: &EntityRuntime,
        initial: Option<String>,
    ) -> Result<String, Failure> {
        let stored = Catalog::read(runtime).await?;
        if let Some(id) = stored.data_id {
            return Ok(id);
        }

        let release = self.state.lock().release.clone();
        check_format(&stored, &release).await?;

        let id = initial.unwrap_or_else(|| format!("{:016x}", runtime.system().random()));
        let mut next = stored.clone();
        next.data_id = Some(id.clone());
        if !stored.replace(runtime, &next).await? {
            return Err(Failure::message("other nodes keep changing the catalog"));
        }

        Ok(id)
    }

    /// Adds `host` to the release, and waits until the node knows whether it should take shards.
    async fn add_type(&self, registered: &Arc<RegisteredType>) {
        let revision = self.change_release(|release| {
            release
                .types
                .entry(registered.name().to_owned())
                .or_insert_with(|| Arc::clone(registered));
        });

        let is_decided = |state: &State| {
            let lacks_nothing = |catalog| state.release.lacking(catalog, registered).is_empty();
            state.error.is_some()
                || state.checked >= Some(revision)
                || state.catalog.as_ref().is_some_and(lacks_nothing)
        };

        loop {
            let progressed = self.progressed.notified();
            if is_decided(&self.state.lock()) {
                return;
            }
            progressed.await;
        }
    }
}

/// Fails for a store of another format. That has no catalog, and must stay as it is.
async fn check_format(stored: &Catalog, release: &Release) -> Result<(), CommandError> {
    if stored.types.is_empty() {
        for registered in release.types.values() {
            registered.check_format(0).await?;
        }
    }

    Ok(())
}

struct Checker<'a> {
    shared: &'a Shared,
    runtime: &'a EntityRuntime,
    node: &'a dyn CheckedNode,
    /// The revision that has lasted for [`QUIET_TIME`].
    quiet_revision: Option<u64>,
    warnings: WarningLimiter<&'static str>,
}

impl Drop for Checker<'_> {
    /// The factories of the types can refer to the node, which owns the check.
    fn drop(&mut self) {
        let types = std::mem::take(&mut self.shared.state.lock().release.types);
        drop(types);
    }
}

impl Checker<'_> {
    async fn run(mut self) {
        let mut retry = Retry::new(RETRY_DELAYS, self.runtime.system());
        loop {
            let started_at = Instant::now();
            let (revision, verdict) = match self.round().await {
                Ok(Some(result)) => result,
                Ok(None) => {
                    retry.wait().await;
                    continue;
                }
                Err(error) => {
                    self.on_error(&error);
                    retry.wait().await;
                    continue;
                }
            };

            retry.reset();

            let pause = if !verdict.awaited.is_empty() {
                QUIET_TIME
            } else if verdict.has_gaps {
                SCAN_INTERVAL.max(started_at.elapsed() * PAUSE_FACTOR)
            } else {
                Duration::MAX
            };
            self.publish(revision, verdict);

            let has_changed = timeout(pause, self.shared.release_changed.notified())
                .await
                .is_ok();
            if !has_changed && !self.node.is_starting() {
                self.quiet_revision = Some(revision);
            }
        }
    }

    fn on_error(&mut self, error: &Failure) {
        if self.warnings.admit_key("error").is_some() {
            logging::warn!(%error, "cannot compare the release with the store; retrying");
        }

        self.shared.state.lock().error = Some(error.to_string());
        self.shared.progressed.notify_waiters();
    }

    fn publish(&mut self, revision: u64, verdict: Verdict) {
        let node = self.node.name();
        let findings = &verdict.findings;
        let strands_work = !findings.is_empty();
        let has_changed = self.shared.state.lock().verdict.findings.len() != findings.len();

        if strands_work {
            let is_due = self.warnings.admit_key("work").is_some();
            if is_due || has_changed {
                for finding in findings {
                    logging::error!(node, "{finding}");
                }
            }
        } else if has_changed {
            logging::info!(node, "this release no longer strands any work");
        }

        self.node.set_strands_work(strands_work);

        let mut state = self.shared.state.lock();
        for registered in state.release.types.values() {
            registered.set_strands_work(strands_work);
        }

        if !strands_work && verdict.awaited.is_empty() {
            state.passed = Some(revision);
        }

        state.checked = Some(revision);
        state.verdict = verdict;
        state.error = None;
        drop(state);

        self.shared.progressed.notify_waiters();
    }

    async fn read_catalog(&self) -> Result<Catalog, Failure> {
        let retry = Retry::new(RETRY_DELAYS, self.runtime.system()).limit(READ_TIMEOUT / 2);
        let read = retry.run(|| Catalog::read(self.runtime), |_| true);
        let catalog = timeout(READ_TIMEOUT, read)
            .await
            .map_err(|_| Failure::message("the store does not respond"))??;

        self.shared.state.lock().catalog = Some(catalog.clone());
        self.shared.progressed.notify_waiters();

        Ok(catalog)
    }

    /// Checks the release and records it. Returns its revision and the verdict, or `None` if
    /// another node has changed the catalog meanwhile.
    async fn round(&self) -> Result<Option<(u64, Verdict)>, Failure> {
        let runtime = self.runtime;
        let node = self.node.name();
        let stored = self.read_catalog().await?;
        let running = self.node.members().await?;

        let release = self.shared.state.lock().release.clone();
        check_format(&stored, &release).await?;

        let mut catalog = stored.clone();
        register(&mut catalog, node, &release);

        // Until the node has been quiet for a while, it may still start the types that it lacks.
        let is_quiet = self.quiet_revision == Some(release.revision);
        let (mut awaited, expected) = if is_quiet {
            (Names::new(), catalog.expected_types(node, &running))
        } else {
            (catalog.possible_types(node), Names::new())
        };
        awaited.retain(|name| release.lacks_type(name));

        // This comes before the scan, which must find all that the other releases have left.
        let upgraded = self.upgraded_types(&catalog, &release, &running);
        let survey = Survey::take(runtime, &catalog, &release, expected).await?;
        if survey.is_complete && awaited.is_empty() {
            forget_unused(&mut catalog, node, &survey, &upgraded);
            catalog.forget_former_nodes(&running);
        }

        let verdict = Verdict {
            findings: survey.findings(),
            awaited,
            has_gaps: !survey.gaps.is_empty(),
        };

        let is_stored = stored.replace(runtime, &catalog).await?;
        Ok(is_stored.then_some((release.revision, verdict)))
    }

    /// Returns the types that no node runs with other capabilities than this one.
    fn upgraded_types(&self, catalog: &Catalog, release: &Release, running: &Names) -> Names {
        let sharding = self.runtime.sharding();
        // A node that has just started may not know all members and owners.
        if self.quiet_revision != Some(release.revision) || !sharding.has_lease() {
            return Names::new();
        }

        let upgraded = release.types.iter().filter(|(name, registered)| {
            let owners = sharding.owners(name);
            let own = checksum(registered.capabilities());
            let is_owner = |node: &str| owners.iter().flatten().any(|owner| owner.name() == node);
            let mut others = catalog.hosts_of(name).filter(|(_, sum)| *sum != own);
            !others.any(|(node, _)| running.contains(node) || is_owner(node))
        });

        upgraded.map(|(name, _)| name.clone()).collect()
    }
}

fn register(catalog: &mut Catalog, node: &str, release: &Release) {
    if let Some(record) = catalog.nodes.get_mut(node) {
        // This drops the retired types. The started ones are added again.
        record.types.retain(|name, _| release.lacks_type(name));
    }

    for (name, registered) in &release.types {
        let capabilities = catalog.types.entry(name.clone()).or_default();
        capabilities.extend(registered.capabilities().iter().cloned());

        if !is_shared_by_choreographies(name) {
            let types = &mut catalog.node_mut(node).types;
            types.insert(name.clone(), checksum(registered.capabilities()));
        }
    }
}

/// Removes the gaps without work from `catalog`, so that the next start need not scan for them.
fn forget_unused(catalog: &mut Catalog, node: &str, survey: &Survey, upgraded: &Names) {
    let Some(record) = catalog.nodes.get_mut(node) else {
        return;
    };

    let lacks_needed_type = survey
        .gaps
        .iter()
        .any(|gap| gap.capability.is_none() && gap.has_work());
    if !lacks_needed_type {
        record.is_accepted = true;
    }

    for gap in survey.gaps.iter().filter(|gap| !gap.has_work()) {
        let name = &gap.entity_type;
        match (&gap.capability, catalog.types.get_mut(name)) {
            (None, _) => {
                record.types.remove(name);
            }
            (Some(unused), Some(known)) if upgraded.contains(name) => {
                known.remove(unused);
            }
            _ => {}
        }
    }
}

impl fmt::Debug for ReleaseCheck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReleaseCheck").finish_non_exhaustive()
    }
}
