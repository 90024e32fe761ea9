//! [`PermitClient`]: gets the permits for the tasks with limits from the limiter of their type.

use std::future::pending;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, Either, select};
use greenroom_protocols::host::Retry;
use greenroom_resilience::logging;
use tokio::time::{Instant, timeout};

use super::permit_server::LIMITER_KEY;
use super::waiting::RETRY_DELAYS;
use crate::effects::Wakeup;
use crate::handle::SharedEngine;
use crate::router::Router;
use crate::task::limiter::RESERVATION;
use crate::wire::{Grant, Permit, Refusal, Report, Request};

/// The keys in a report, besides as many as may be at their limit.
const REPORTED_KEYS: usize = 64;

/// The time after which a node that wants no permit reports again.
const IDLE_INTERVAL: Duration = Duration::from_secs(30);

/// For how long tasks wait for a limiter before that is logged. It outlasts a failover.
const QUIET_OUTAGE: Duration = Duration::from_secs(10);

impl Report {
    fn wants_permits(&self) -> bool {
        self.kinds.values().any(|demand| !demand.wanted.is_empty())
    }

    fn has_shards(&self) -> bool {
        self.epochs.iter().any(Option::is_some)
    }
}

pub(crate) struct PermitClient {
    engine: Arc<SharedEngine>,
    router: Arc<Router>,
    /// The report that was sent last, or is sent next.
    report: Report,
    /// The most keys of one kind that it lists.
    max_keys: usize,
    /// Since when tasks have waited for a limiter that grants nothing.
    outage_since: Option<Instant>,
}

impl PermitClient {
    pub(crate) fn new(engine: &Arc<SharedEngine>, router: &Arc<Router>) -> Self {
        let node = &engine.node;
        Self {
            engine: Arc::clone(engine),
            router: Arc::clone(router),
            report: Report {
                session: node.sharding.unique_number(&node.system),
                ..Report::default()
            },
            max_keys: REPORTED_KEYS,
            outage_since: None,
        }
    }

    /// Reports to the limiter, even without limits, so that the next release can have some.
    pub(crate) async fn run(mut self) -> ! {
        let mut retry = Retry::new(RETRY_DELAYS, &self.engine.node.system);
        let mut last_wait = None;
        self.report_changed().await;

        loop {
            let grant = self.send_report().await;
            // Any earlier, its request could still be in the mailbox, and become a dead letter.
            drop(last_wait.take());

            self.log_outage(&grant);
            let Ok(grant) = grant else {
                retry.wait().await;
                continue;
            };
            retry.reset();
            self.max_keys = REPORTED_KEYS + grant.held_keys;

            // A limiter ignores a report that does not name it.
            let was_ignored = self.report.limiter != Some(grant.limiter);
            self.report.limiter = Some(grant.limiter);
            if was_ignored {
                continue;
            }

            if !grant.permits.is_empty() {
                self.use_permits(&grant.permits);
                continue;
            }

            let called = last_wait.insert(self.await_call());
            let changed = pin!(self.report_changed());
            if let Either::Right((Err(_), _)) = select(changed, called).await {
                retry.wait().await;
            }
        }
    }

    async fn send_report(&mut self) -> Result<Grant, Refusal> {
        self.update_report();
        self.report.number += 1;

        let request = |reply| Request::Report(Box::new(self.report.clone()), reply);
        let grant = self
            .router
            .ask(self.engine.name(), LIMITER_KEY, RESERVATION, request);
        grant.await.map_err(|unanswered| unanswered.refusal)
    }

    fn use_permits(&self, permits: &[Permit]) {
        let now = self.engine.wall_time();
        self.engine.update(|engine| {
            // The limiter must know each shard in which a permit is used. Under the lock, none can
            // be opened after this check.
            if self.leased_epochs() == self.report.epochs {
                engine.on_permits(now, permits);
            }
        });
    }

    fn leased_epochs(&self) -> Vec<Option<u64>> {
        self.engine.node.sharding.owned_epochs(self.engine.name())
    }

    /// Returns whether the report has changed.
    fn update_report(&mut self) -> bool {
        let epochs = self.leased_epochs();
        let has_shards = epochs.iter().any(Option::is_some);

        let max_keys = if has_shards { self.max_keys } else { 0 };
        let now = self.engine.wall_time();
        let kinds = self.engine.update(|engine| engine.demand(now, max_keys));

        let report = &mut self.report;
        let is_known = has_shards || report.number > 0;
        let has_changed = epochs != report.epochs || kinds != report.kinds;
        report.epochs = epochs;
        report.kinds = kinds;
        is_known && has_changed
    }

    async fn report_changed(&mut self) {
        let engine = Arc::clone(&self.engine);
        loop {
            let moved = pin!(engine.node.sharding.routes_changed());
            if self.update_report() {
                return;
            }
            select(moved, pin!(engine.woken(Wakeup::Permits))).await;
        }
    }

    /// Waits until the limiter calls for a report, or one is due.
    fn await_call(&self) -> BoxFuture<'static, Result<(), Refusal>> {
        if !self.report.has_shards() {
            return Box::pin(pending());
        }

        let interval = if self.report.wants_permits() {
            RESERVATION
        } else {
            IDLE_INTERVAL
        };
        let session = self.report.session;
        let name = Arc::clone(self.engine.name());
        let router = Arc::clone(&self.router);
        Box::pin(async move {
            let request = |reply| Request::AwaitPermits(session, reply);
            let call = router.ask(&name, LIMITER_KEY, 2 * interval, request);
            match timeout(interval, call).await {
                Ok(Err(unanswered)) => Err(unanswered.refusal),
                Ok(Ok(())) | Err(_) => Ok(()),
            }
        })
    }

    fn log_outage(&mut self, grant: &Result<Grant, Refusal>) {
        let error = match grant {
            Ok(grant) if grant.unreported_shards == 0 => None,
            Ok(_) => Some(
                "the owners of some shards have not reported; they may run a release without tasks",
            ),
            Err(refusal) => Some(refusal.text()),
        };
        let Some(error) = error.filter(|_| self.report.wants_permits()) else {
            self.outage_since = None;
            return;
        };

        let since = self.outage_since.get_or_insert_with(Instant::now);
        if since.elapsed() >= QUIET_OUTAGE
            && let Some(suppressed) = self.engine.admit_warning("limiter")
        {
            logging::warn!(
                entity_type = &**self.engine.name(),
                error,
                suppressed,
                "tasks with limits cannot start; retrying"
            );
        }
    }
}
