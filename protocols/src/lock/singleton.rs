//! [`singleton_election`]: campaigns for the [`Seat`] of one singleton.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::select;
use greenroom_protocols_core::Epoch;
use greenroom_resilience::{deadline, logging};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use super::seat::{HEALTHY_PRIORITY, Seat, Standpoint, Tenure};
use super::shutdown::RELEASE_TIMEOUT;
use super::table::{LockCommand, Locks};
use crate::replicated_log::external::Election;
use crate::replicated_log::{
    LeaderElection, LeaderInfo, LeaderLease, ProposeError, ReplicatedLog, SingletonLease,
    StopBlocker,
};

/// The time between two looks at the local replica.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Enters this `node` into the election of the singleton `name`, which it leaves when that stops.
///
/// # Panics
///
/// Panics if called outside of a tokio runtime.
#[must_use]
pub fn singleton_election(log: &ReplicatedLog<Locks>, node: &str, name: &str) -> LeaderElection {
    let status = Status {
        lease: Arc::new(SingletonLease::new(log)),
        holder: Arc::default(),
    };

    let campaign = Campaign {
        log: log.clone(),
        name: name.to_owned(),
        node: node.to_owned(),
        process: log.system().random(),
        status: status.clone(),
        seat: Seat::default(),
        seen_at: Instant::now(),
        vacant_since: None,
        stop_blocker: None,
    };
    log.system().spawn_task(deadline::none(campaign.run()));

    LeaderElection::new(log.system(), status)
}

#[derive(Debug, Clone)]
struct Status {
    lease: Arc<SingletonLease>,
    holder: Arc<Mutex<Option<LeaderInfo>>>,
}

impl Election for Status {
    fn lease(&self) -> &Arc<LeaderLease> {
        self.lease.lease()
    }

    fn leader(&self) -> Option<LeaderInfo> {
        self.holder.lock().clone()
    }
}

struct Campaign {
    log: ReplicatedLog<Locks>,
    name: String,
    node: String,
    process: u64,
    status: Status,
    /// The latest known version, and when this node first saw it.
    seat: Seat,
    seen_at: Instant,
    vacant_since: Option<Instant>,
    /// Makes a shutdown wait for the release of a seat that would otherwise have to expire.
    stop_blocker: Option<StopBlocker>,
}

impl Campaign {
    async fn run(mut self) {
        let lease = Arc::clone(&self.status.lease);
        select(pin!(lease.lease().closed()), pin!(self.campaign())).await;
        *self.status.holder.lock() = None;

        let own = self.seat.holder.as_ref();
        let own = own.filter(|holder| holder.process == self.process);
        let must_release = match own.map(|holder| holder.tenure) {
            // Until the next leader is elected, a vacant seat would only go to another node.
            Some(Tenure::Term(_)) => timeout(HEALTHY_PRIORITY, lease.stepped_down())
                .await
                .is_err(),
            Some(Tenure::Lease(_)) => true,
            None => false,
        };

        if must_release {
            // The seat expires otherwise.
            let _ = timeout(RELEASE_TIMEOUT, self.release()).await;
        }
    }

    async fn campaign(&mut self) {
        let lease = Arc::clone(&self.status.lease);
        loop {
            let changed = lease.leadership_changed();
            if let Err(error) = self.step().await {
                logging::debug!(singleton = self.name, %error, "cannot reach a singleton's seat");
            }

            select(pin!(changed), pin!(sleep(CHECK_INTERVAL))).await;
        }
    }

    async fn step(&mut self) -> Result<(), ProposeError> {
        let lease = Arc::clone(&self.status.lease);
        let own_term = lease.own_term();
        let leader = self.log.leader().await?;
        self.read().await?;

        let Some(term) = own_term.or_else(|| leader.map(|leader| leader.term)) else {
            self.vacant_since = None;
            return Ok(());
        };

        let view = Standpoint {
            node: &self.node,
            process: self.process,
            token: lease.token(),
            term,
            is_leader: own_term.is_some(),
            own_health: lease.own_health(),
            health: lease.lease().health(),
            unchanged_for: self.seen_at.elapsed(),
            vacant_for: self.vacant_since.map(|at| at.elapsed()).unwrap_or_default(),
        };

        let holder = self.seat.live_holder(&view);
        let since = self.vacant_since.unwrap_or_else(Instant::now);
        self.vacant_since = holder.is_none().then_some(since);
        *self.status.holder.lock() =
            holder.map(|holder| LeaderInfo::new(holder.node.clone(), self.seat.token));

        match self.seat.next(&view) {
            Some(next) => self.write(next, term).await,
            None => Ok(()),
        }
    }

    async fn read(&mut self) -> Result<(), ProposeError> {
        let name = self.name.clone();
        let seat = self.log.read_local(move |locks| locks.seat(&name)).await?;

        // The local replica can be behind this node's own write.
        if let Some(seat) = seat.filter(|seat| seat.version > self.seat.version) {
            self.observe(seat);
        }
        Ok(())
    }

    /// Records a new version of the seat, and stops the singleton if that has another holder.
    fn observe(&mut self, seat: Seat) {
        if !self.is_own(&seat) {
            self.status.lease().revoke();
            self.stop_blocker = None;
        }

        self.seat = seat;
        self.seen_at = Instant::now();
        self.vacant_since = None;
    }

    fn is_own(&self, seat: &Seat) -> bool {
        let holder = seat.holder.as_ref();
        holder.is_some_and(|holder| holder.process == self.process)
    }

    /// Stores `next` unless another change has come first, and runs the singleton if it says so.
    async fn write(&mut self, next: Seat, term: u64) -> Result<(), ProposeError> {
        let lease = Arc::clone(&self.status.lease);
        let Some(scope) = self.log.token_scope(term) else {
            return Ok(());
        };

        let own = next.holder.as_ref().filter(|_| self.is_own(&next));
        let tenure = own.map(|holder| holder.tenure);
        if tenure.is_none() {
            lease.lease().revoke();
        }

        // The others count the TTL from when they see the write, which is later.
        let sent_at = lease.now();
        let command = LockCommand::Seat(self.name.clone(), next.clone());
        let Ok(token) = self.log.propose_with_retry(&command).await?.response else {
            return Ok(());
        };
        self.observe(next);

        let epoch = Epoch::new(scope, token);
        let is_new = lease.token() != Some(token);
        match tenure {
            Some(Tenure::Term(term)) if is_new => lease.hold_as_leader(term, epoch),
            Some(Tenure::Lease(ttl)) => {
                if is_new {
                    logging::info!(
                        singleton = self.name,
                        token,
                        "running apart from the leader"
                    );
                    self.stop_blocker = lease.block_stop();
                    lease.lease().on_elected(epoch);
                }

                // 10% earlier than the other nodes assume, to allow for clock drift.
                lease.lease().extend(sent_at + ttl.mul_f64(0.9));
            }
            Some(Tenure::Term(_)) | None => {}
        }

        if is_new && tenure.is_some() {
            *self.status.holder.lock() = Some(LeaderInfo::new(self.node.clone(), token));
        }
        Ok(())
    }

    async fn release(&self) -> Result<(), ProposeError> {
        // A cancelled renewal may have been applied.
        let name = self.name.clone();
        let seat = self.log.read(move |locks| locks.seat(&name)).await?;

        if let Some(seat) = seat.filter(|seat| self.is_own(seat)) {
            let release = LockCommand::Seat(self.name.clone(), seat.with_holder(None));
            self.log.propose_with_retry(&release).await?;
        }
        Ok(())
    }
}
