//! How a [`HostedType`] gets permits from the [`Limiter`], and serves as that for the other nodes.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::future::pending;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, Either, select};
use parking_lot::MutexGuard;
use tokio::time::{Instant, timeout};

use super::limiter::{Limiter, RESERVATION};
use crate::durable::runtime::hosted_type::HostedType;
use crate::durable::shard::writes::RETRY_DELAYS;
use crate::durable::wire::{Grant, Refusal, Report, Request, Response, not_owned};
use crate::host::Retry;

/// The limiter runs where the entity with this key would.
pub(crate) const LIMITER_KEY: &str = "greenroom.tasks";

/// The keys in a report, besides as many as may be at their limit.
const REPORTED_KEYS: usize = 64;

/// The time after which a node that wants no permit reports again.
const IDLE_INTERVAL: Duration = Duration::from_secs(30);

/// For how long tasks wait for a limiter before that is logged. It outlasts a failover.
const QUIET_OUTAGE: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(crate) struct HostedLimiter {
    limiter: Option<Limiter>,
    /// The nodes that wait until they should report again, by session.
    pub(crate) waiters: BTreeMap<u64, Response<()>>,
}

impl Report {
    fn wants_permits(&self) -> bool {
        self.kinds.values().any(|it| !it.wanted.is_empty())
    }
}

impl HostedType {
    /// Returns the limiter with the epoch of its lease. That of an earlier lease is dropped.
    fn leased_limiter(&self) -> Result<(MutexGuard<'_, HostedLimiter>, u64), Refusal> {
        let epoch = self.leased_epoch(self.runtime.sharding().shard_of(LIMITER_KEY))?;
        let mut hosted = self.limiter.lock();
        hosted.limiter.take_if(|it| it.epoch != epoch);
        Ok((hosted, epoch))
    }

    pub(crate) fn on_report(&self, report: Report) -> Result<Grant, Refusal> {
        let (mut hosted, epoch) = self.leased_limiter()?;
        let HostedLimiter { limiter, waiters } = &mut *hosted;
        let limiter = limiter
            .get_or_insert_with(|| Limiter::new(epoch, self.runtime.sharding().shard_count()));
        if let Some(reply) = waiters.remove(&report.session) {
            reply.send(Ok(()));
        }
        let grant = limiter.report(report, self.uptime());
        let called =
            waiters.extract_if(.., |session, _| limiter.is_called(*session) != Some(false));
        called.for_each(|(_, reply)| reply.send(Ok(())));
        Ok(grant)
    }

    pub(crate) fn on_await_permits(&self, session: u64, reply: Response<()>) {
        let Ok((mut hosted, _)) = self.leased_limiter() else {
            return reply.send(Err(not_owned()));
        };
        match hosted.limiter.as_ref().and_then(|it| it.is_called(session)) {
            Some(false) => drop(hosted.waiters.insert(session, reply)),
            Some(true) => reply.send(Ok(())),
            None => reply.send(Err(not_owned())),
        }
    }

    /// Reports to the limiter, even without limits, so that the next release can have some.
    pub(crate) async fn run_permits(self: Arc<Self>) -> Infallible {
        let runtime = &self.runtime;
        let mut retry = Retry::new(RETRY_DELAYS, runtime.system());
        let session = runtime.sharding().unique_number(runtime.system());
        let mut report = Report {
            session,
            ..Report::default()
        };
        let (mut max_keys, mut waiting_since) = (REPORTED_KEYS, None);
        let mut last_wait = None;
        self.report_changed(&mut report, max_keys).await;
        loop {
            self.update_report(&mut report, max_keys);
            report.number += 1;
            let request = |reply| Request::Report(Box::new(report.clone()), reply);
            let grant = runtime
                .ask(&self.name, LIMITER_KEY, RESERVATION, request)
                .await;
            // Any earlier, its request could still be in the mailbox, and become a dead letter.
            drop(last_wait.take());
            let grant = grant.map_err(|it| it.refusal);
            self.log_outage(&report, &grant, &mut waiting_since);
            let Ok(grant) = grant else {
                retry.wait().await;
                continue;
            };
            retry.reset();
            max_keys = REPORTED_KEYS + grant.held_keys;
            if report.limiter.replace(grant.limiter) != Some(grant.limiter) {
                continue;
            }
            if !grant.permits.is_empty() {
                let mut state = self.state.lock();
                // The limiter must know each shard in which a permit is used.
                if runtime.sharding().owned_epochs(&self.name) == report.epochs {
                    state.tasks.use_permits(&grant.permits, self.wall_time());
                    self.wake.tasks.notify_one();
                }
            } else {
                let called = last_wait.insert(self.await_call(&report));
                let changed = pin!(self.report_changed(&mut report, max_keys));
                if matches!(select(changed, called).await, Either::Right((false, _))) {
                    retry.wait().await;
                }
            }
        }
    }

    /// Returns whether `report` has changed.
    fn update_report(&self, report: &mut Report, max_keys: usize) -> bool {
        let epochs = self.runtime.sharding().owned_epochs(&self.name);
        let has_shards = epochs.iter().any(Option::is_some);
        let max_keys = if has_shards { max_keys } else { 0 };
        let kinds = self.state.lock().tasks.demand(self.wall_time(), max_keys);
        let has_changed =
            (has_shards || report.number > 0) && (epochs != report.epochs || kinds != report.kinds);
        (report.epochs, report.kinds) = (epochs, kinds);
        has_changed
    }

    async fn report_changed(&self, report: &mut Report, max_keys: usize) {
        loop {
            let moved = pin!(self.runtime.sharding().routes_changed());
            if self.update_report(report, max_keys) {
                return;
            }
            select(moved, pin!(self.wake.permits.notified())).await;
        }
    }

    /// Waits until the limiter calls for a report, or one is due. Returns `false` after an error.
    fn await_call(&self, report: &Report) -> BoxFuture<'_, bool> {
        let interval = if report.wants_permits() {
            RESERVATION
        } else {
            IDLE_INTERVAL
        };
        let (session, has_shards) = (report.session, report.epochs.iter().any(Option::is_some));
        Box::pin(async move {
            if !has_shards {
                return pending().await;
            }
            let request = |reply| Request::AwaitPermits(session, reply);
            let call = (self.runtime).ask(&self.name, LIMITER_KEY, 2 * interval, request);
            !matches!(timeout(interval, call).await, Ok(Err(_)))
        })
    }

    fn log_outage(
        &self,
        report: &Report,
        grant: &Result<Grant, Refusal>,
        since: &mut Option<Instant>,
    ) {
        let error = match grant {
            _ if !report.wants_permits() => return *since = None,
            Ok(grant) if grant.unreported_shards == 0 => return *since = None,
            Ok(_) => {
                "the owners of some shards have not reported; they may run a release without tasks"
            }
            Err(refusal) => refusal.text(),
        };
        if since.get_or_insert_with(Instant::now).elapsed() >= QUIET_OUTAGE
            && let Some(suppressed) = self.admit_warning("limiter")
        {
            let entity_type = &*self.name;
            tracing::warn!(
                entity_type,
                error,
                suppressed,
                "tasks with limits cannot start; retrying"
            );
        }
    }
}
