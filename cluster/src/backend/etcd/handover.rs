//! How the leaderships on etcd follow the health of the nodes.
//!
//! Each candidate keeps its health in the key `candidates/LOG:NODE`, under the node's lease. One
//! that is not well reads the best of the others. If it yields to that, it deletes its leader key,
//! and takes no vacant one.

use etcd_client::{Compare, CompareOp, GetOptions, PutOptions, SortOrder, SortTarget, Txn, TxnOp};
use futures::future::try_join_all;
use greenroom_protocols::Health;
use greenroom_protocols::replicated_log::external::{Election, StoreError};

use super::session::{EtcdSession, MAX_CLAIMS};
use super::store::Etcd;
use crate::backend::external::Candidate;

/// The value of a candidate's key for each health. etcd sorts them in the same order.
const VALUES: [(Health, &str); 4] = [
    (Health::Withdrawn, "0 withdrawn"),
    (Health::Impaired, "1 impaired"),
    (Health::Suspect, "2 suspect"),
    (Health::Healthy, "3 healthy"),
];

/// A key in etcd, as it was read.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ObservedKey {
    pub(super) name: String,
    /// The revision of its last change, or 0 if it does not exist.
    pub(super) revision: i64,
}

/// Candidates, each with the leader key of its election.
pub(super) type LeaderKeys = Vec<(Candidate, ObservedKey)>;

impl Etcd {
    fn candidates_prefix(&self, log: &str) -> String {
        self.client.key(format_args!("candidates/{log}:"))
    }

    /// Returns whether this node should leave `log` to another one, if it has `health`.
    pub(super) async fn yields(&self, log: &str, health: Health) -> Result<bool, StoreError> {
        if !health.yields_to(Health::Healthy) {
            return Ok(false);
        }

        // The best two include the best of the others, even if this node is one of them.
        let prefix = self.candidates_prefix(log);
        let options = GetOptions::new()
            .with_prefix()
            .with_limit(2)
            .with_sort(SortTarget::Value, SortOrder::Descend);
        let txn = Txn::new().and_then([TxnOp::get(&*prefix, Some(options))]);
        let limit = self.client.lease_ttl() / 2;
        let best = self.client.txn(limit, txn).await?.next_range();

        let own = prefix + &self.node;
        let is_better = |stored: &[u8]| {
            VALUES
                .iter()
                .any(|(other, value)| health.yields_to(*other) && stored == value.as_bytes())
        };
        Ok(best
            .iter()
            .any(|stored| stored.key() != own.as_bytes() && is_better(stored.value())))
    }
}

/// The result of [`split_by_yielding`].
#[derive(Default)]
pub(super) struct Split {
    pub(super) yielding: LeaderKeys,
    pub(super) wanted: LeaderKeys,
}

/// Splits `keys` into those whose candidates yield to another node, and the others.
pub(super) async fn split_by_yielding(etcd: &Etcd, keys: LeaderKeys) -> Result<Split, StoreError> {
    let queries: Vec<_> = keys
        .iter()
        .map(|(candidate, _)| etcd.yields(&candidate.log, candidate.lease().health()))
        .collect();
    let answers = try_join_all(queries).await?;

    let mut split = Split::default();
    for (key, yields) in keys.into_iter().zip(answers) {
        if yields {
            split.yielding.push(key);
        } else {
            split.wanted.push(key);
        }
    }

    Ok(split)
}

impl EtcdSession {
    /// Stores the health of the candidates for which it has changed.
    pub(super) async fn advertise(&mut self, lease: i64) -> Result<(), StoreError> {
        let candidates = self.candidates.list();
        let changes: Vec<_> = candidates
            .iter()
            .map(|candidate| {
                let key = self.etcd.candidates_prefix(&candidate.log) + &self.etcd.node;
                (key, candidate.lease().health())
            })
            .filter(|(key, health)| self.advertised.get(key) != Some(&(lease, *health)))
            .take(MAX_CLAIMS)
            .collect();
        if changes.is_empty() {
            return Ok(());
        }

        let mut puts = Vec::new();
        for (key, health) in &changes {
            // The value is unknown if the transaction fails.
            self.advertised.remove(key);

            let (listed, value) = VALUES[*health as usize];
            debug_assert_eq!(listed, *health, "`VALUES` must be in the order of `Health`");

            let options = PutOptions::new().with_lease(lease);
            puts.push(TxnOp::put(&**key, value, Some(options)));
        }

        let client = &self.etcd.client;
        let txn = Txn::new().when([self.etcd.joined.is_current(client)]);
        client.txn(self.ttl / 2, txn.and_then(puts)).await?;

        for (key, health) in changes {
            self.advertised.insert(key, (lease, health));
        }

        Ok(())
    }

    /// Gives up those of the `held` leaderships for which there is a better node.
    pub(super) async fn hand_over(&mut self, held: LeaderKeys) -> Result<(), StoreError> {
        for (candidate, key) in split_by_yielding(&self.etcd, held).await?.yielding {
            candidate.step_down();
            self.resigned.insert(key);
        }

        while let Some(ObservedKey { name, revision }) = self.resigned.first() {
            let txn = Txn::new()
                .when([Compare::mod_revision(&**name, CompareOp::Equal, *revision)])
                .and_then([TxnOp::delete(&**name, None)]);
            self.etcd.client.txn(self.ttl / 2, txn).await?;
            self.resigned.pop_first();
        }

        Ok(())
    }
}
