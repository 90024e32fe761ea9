//! [`announce_reservations`]: tells a node that a lock in an external log is reserved for it.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::join;
use greenroom::remote::RemoteMessage;
use greenroom::{Actor, ActorResult, Context, SpawnError};
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use super::shutdown::LocalLocks;
use super::table::Locks;
use crate::membership::{Membership, PeerGroup};
use crate::replicated_log::ReplicatedLog;

/// Asks a node to read the new entries of a lock table.
#[derive(Debug, Serialize, Deserialize)]
struct CatchUp;

impl RemoteMessage for CatchUp {
    const NAME: &'static str = "greenroom/locks@1";
    const IS_LOSS_TOLERANT: bool = true;
}

/// Sends and receives the announcements of one table.
struct Announcer {
    log: ReplicatedLog<Locks>,
    peers: PeerGroup<CatchUp>,
    requested: Arc<Notify>,
}

/// Makes the nodes of `membership` wake each other's waiters of the table `name`. A replica of an
/// external log would otherwise see their turn only at its next poll. A `Cluster` calls this for
/// each lock table, before any lock is used.
///
/// # Errors
///
/// Returns a [`SpawnError`] if the system is shutting down.
///
/// # Cancel safety
///
/// If cancelled, the waiters wait for the polls.
pub async fn announce_reservations(
    log: &ReplicatedLog<Locks>,
    name: &str,
    membership: &Membership,
) -> Result<(), SpawnError> {
    let node = &LocalLocks::of(log).node;
    node.get_or_init(|| membership.node.name().to_owned());

    let announcer = Announcer {
        log: log.clone(),
        peers: PeerGroup::new(membership, format!("greenroom/locks/{name}")),
        requested: Arc::default(),
    };
    log.system().spawn_value(announcer).await.map(drop)
}

impl Actor for Announcer {
    type Msg = CatchUp;

    async fn started(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        self.peers.publish(&ctx.myself());

        let announce = announce(self.log.clone(), self.peers.clone());
        let catch_up = catch_up(self.log.clone(), Arc::clone(&self.requested));
        ctx.spawn_task(async move { _ = join(announce, catch_up).await })?;
        Ok(())
    }

    async fn handle(&mut self, _: CatchUp, _: &mut Context<Self>) -> ActorResult {
        self.requested.notify_one();
        Ok(())
    }

    fn is_traced(_: &Self::Msg) -> bool {
        false
    }
}

/// Announces each reservation that this replica sees, which is first the one that has made it.
async fn announce(log: ReplicatedLog<Locks>, peers: PeerGroup<CatchUp>) {
    let own = LocalLocks::of(&log).node.get();
    let mut announced = BTreeSet::new();
    loop {
        let applied = log.applied();
        let Ok(reservations) = log.read_local(Locks::reservations).await else {
            return;
        };

        for reservation in &reservations {
            if own != Some(&reservation.node)
                && !announced.contains(&reservation.epoch)
                && let Ok(node) = reservation.node.parse()
            {
                peers.send(&node, CatchUp);
            }
        }

        announced = reservations.iter().map(|sent| sent.epoch).collect();
        applied.await;
    }
}

async fn catch_up(log: ReplicatedLog<Locks>, requested: Arc<Notify>) {
    loop {
        requested.notified().await;

        // After a failure, the replica tries again by itself.
        let _ = log.read(|_| ()).await;
    }
}

#[cfg(test)]
mod tests {
    use greenroom_support::golden::{cbor, check};

    use super::*;

    #[test]
    fn announcement_matches_its_fixture() {
        check("locks@1", &[("message", cbor!(CatchUp))]);
    }
}
