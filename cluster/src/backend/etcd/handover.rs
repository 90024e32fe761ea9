//! How the leaderships on etcd follow the health of the nodes.
//!
//! Each candidate keeps its health in the key `candidates/LOG:NODE`, under the node's lease. One
//! that is not well reads the best of the others. If it yields to that, it deletes its leader key,
//! and takes no vacant one.

use etcd_client::{Compare, CompareOp, GetOptions, PutOptions, SortOrder, SortTarget, Txn, TxnOp};
use futures::future::try_join_all;
use greenroom_protocols::Health;
use greenroom_protocols::replicated_log::external::{Election, StoreError};

use super::election::Candidate;
use super::session::{MAX_CLAIMS, Session};

/// The value of a candidate's key for each health. etcd sorts them in the same order.
const VALUES: [(Health, &str); 4] = [
    (Health::Withdrawn, "0 withdrawn"),
    (Health::Impaired, "1 impaired"),
    (Health::Suspect, "2 suspect"),
    (Health::Healthy, "3 healthy"),
];

/// A leader key and its revision, which is 0 if it does not exist.
pub(super) type LeaderKey = (String, i64);

impl Candidate {
    fn prefix(&self) -> String {
        self.client.key(format_args!("candidates/{}:", self.log))
    }

    /// Returns whether this node should leave the leadership to another one, if it has `health`.
    pub(super) async fn yields(&self, health: Health) -> Result<bool, StoreError> {
        if !health.yields_to(Health::Healthy) {
            return Ok(false);
        }

        let prefix = self.prefix();
        let options = GetOptions::new().with_prefix().with_limit(2);
        let best = options.with_sort(SortTarget::Value, SortOrder::Descend);
        let txn = Txn::new().and_then([TxnOp::get(&*prefix, Some(best))]);
        let limit = self.client.lease_ttl() / 2;
        let best = self.client.txn(limit, txn).await?.next_range();
        let own = prefix + &self.node;
        let mut others = best.iter().filter(|it| it.key() != own.as_bytes());
        Ok(others.any(|other| {
            let mut better = VALUES.iter().filter(|value| health.yields_to(value.0));
            better.any(|(_, value)| other.value() == value.as_bytes())
        }))
    }
}

/// Splits `keys` into those whose candidates yield to another node, and the others.
pub(super) async fn split_by_yielding(
    keys: Vec<(Candidate, LeaderKey)>,
) -> Result<[Vec<(Candidate, LeaderKey)>; 2], StoreError> {
    let yields = keys.iter().map(|(it, _)| it.yields(it.lease().health()));
    let yields = try_join_all(yields.collect::<Vec<_>>()).await?;
    let mut parts = [Vec::new(), Vec::new()];
    for (key, yields) in keys.into_iter().zip(yields) {
        parts[usize::from(!yields)].push(key);
    }

    Ok(parts)
}

impl Session {
    /// Stores the health of the candidates for which it has changed.
    pub(super) async fn advertise(&mut self, lease: i64) -> Result<(), StoreError> {
        let candidates = self.shared.candidates.lock().clone();
        let changes = candidates.iter().map(|candidate| {
            (
                candidate.prefix() + &candidate.node,
                candidate.lease().health(),
            )
        });

        let is_new =
            |(key, health): &(String, Health)| self.advertised.get(key) != Some(&(lease, *health));
        let changes: Vec<_> = changes.filter(is_new).take(MAX_CLAIMS).collect();
        if changes.is_empty() {
            return Ok(());
        }

        let mut puts = Vec::new();
        for (key, health) in &changes {
            // The value is unknown if the transaction fails.
            self.advertised.remove(key);
            let value = VALUES[*health as usize].1;
            puts.push(TxnOp::put(
                &**key,
                value,
                Some(PutOptions::new().with_lease(lease)),
            ));
        }

        let client = &self.shared.client;
        let txn = Txn::new().when([self.shared.joined.is_current(client)]);
        client.txn(self.ttl / 2, txn.and_then(puts)).await?;

        let changes = changes.into_iter();
        (self.advertised).extend(changes.map(|(key, health)| (key, (lease, health))));
        Ok(())
    }

    /// Gives up those of the `held` leaderships for which there is a better node.
    pub(super) async fn hand_over(
        &mut self,
        held: Vec<(Candidate, LeaderKey)>,
    ) -> Result<(), StoreError> {
        let [yielding, _] = split_by_yielding(held).await?;
        for (candidate, key) in yielding {
            tracing::info!(
                log = &*candidate.log,
                "leaving the leadership to a healthier node"
            );
            candidate.reset();
            self.resigned.insert(key);
        }

        while let Some((key, revision)) = self.resigned.first() {
            let txn = Txn::new()
                .when([Compare::mod_revision(&**key, CompareOp::Equal, *revision)])
                .and_then([TxnOp::delete(&**key, None)]);
            self.shared.client.txn(self.ttl / 2, txn).await?;
            self.resigned.pop_first();
        }

        Ok(())
    }
}
