//! [`Session`]: the node's lease in etcd, which holds its name and its leaderships.
//!
//! Five times per TTL, the node renews the lease, reads the keys, and takes those that are vacant.
//! A leadership is extended only by a read that follows a renewal, and ends before the lease can:
//! its time is measured from when the renewal was sent.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use etcd_client::{
    Compare, CompareOp, Error, GetOptions, KeyValue, PutOptions, SortOrder, SortTarget, Txn, TxnOp,
};
use greenroom_protocols::Health;
use greenroom_protocols::replicated_log::LeaderInfo;
use greenroom_protocols::replicated_log::external::{Election, StoreError};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::client::{Client, TIMEOUT};
use super::election::Candidate;
use super::handover::{LeaderKeys, ObservedKey, split_by_yielding};
use super::settings::Joined;
use crate::backend::shared_settings;
use crate::error::ClusterError;

/// The number of members that serve as gossip seeds. Gossip finds the others.
const MAX_SEEDS: i64 = 16;

/// The part of the TTL for which a leader relies on its lease. The rest allows for clock drift.
const LEASE_SAFETY_FACTOR: f64 = 0.9;

/// The most keys that one transaction takes. etcd allows 128 operations.
pub(super) const MAX_CLAIMS: usize = 64;

/// The state that a session shares with the rest of the node.
#[derive(Debug)]
pub(super) struct Shared {
    pub(super) client: Arc<Client>,
    pub(super) joined: Joined,
    pub(super) candidates: Mutex<Vec<Candidate>>,
    /// Starts the next round early.
    pub(super) wake: Arc<Notify>,
    /// Some of the other members, each with the time since which it has been registered.
    pub(super) peers: Mutex<BTreeMap<String, Instant>>,
    /// Why the last round failed.
    pub(super) problem: Mutex<Option<String>>,
}

pub(super) struct Session {
    pub(super) shared: Arc<Shared>,
    pub(super) node: String,
    pub(super) address: String,
    /// The [`shared_settings`] of this node.
    pub(super) settings: String,
    pub(super) ttl: Duration,
    pub(super) lease: Option<i64>,
    /// Since when every round has found this node's name under another lease.
    pub(super) name_taken_since: Option<Instant>,
    /// The lease and the health in the key of each candidate.
    pub(super) advertised: BTreeMap<String, (i64, Health)>,
    /// The leader keys that this node is deleting. It must not lead under one of them again,
    /// because a deletion that has timed out can take effect at any time.
    pub(super) resigned: BTreeSet<ObservedKey>,
}

/// The result of a round.
pub(super) enum Round {
    /// The node is registered. Contains the addresses of some other members.
    Member(Vec<String>),
    /// The node has tried to take its name. The next round shows the result.
    Registering,
    /// The name is under another lease, which may still expire. Contains the message to report.
    NameTaken(String),
    /// Another running node has this node's name, or settings that exclude it.
    Refused(ClusterError),
}

/// The leader keys that are not held by another node.
struct Leaderships {
    held: LeaderKeys,
    vacant: LeaderKeys,
}

impl Session {
    pub(super) async fn round(&mut self) -> Result<Round, StoreError> {
        let name_taken_since = self.name_taken_since.take();
        let (lease, valid_until) = self.renew().await?;

        let shared = Arc::clone(&self.shared);
        let client = &shared.client;
        let own_key = client.key(format_args!("members/{}", self.node));
        let prefix = || GetOptions::new().with_prefix();
        let txn = Txn::new().and_then([
            Joined::get(client),
            TxnOp::get(&*own_key, None),
            TxnOp::get(client.key("members/"), Some(prefix().with_limit(MAX_SEEDS))),
            TxnOp::get(client.key("leaders/"), Some(prefix())),
        ]);

        let mut response = client.txn(self.ttl / 2, txn).await?;
        shared.joined.check(client, response.next_key())?;

        let own = response.next_key();
        let members = response.next_range();
        let leaders = response.next_range();

        let Leaderships { held, vacant } = self.observe_leaders(&leaders, lease, valid_until);
        match own {
            // This session has registered the name.
            Some(own) if own.lease() == lease => {
                let wanted = split_by_yielding(vacant).await?.wanted;
                let keys = wanted.into_iter().map(|(_, key)| key).collect();
                self.claim(keys, &self.node, lease).await?;
                self.advertise(lease).await?;
                self.hand_over(held).await?;
            }
            // Another session, perhaps of an earlier process, still has the name.
            Some(other) if other.lease() != 0 => {
                return Ok(self.name_is_taken(name_taken_since, &text(&other)));
            }
            // The name is free.
            stored => {
                if let Err(error) = self.share_settings(lease).await? {
                    return Ok(Round::Refused(error));
                }

                let key = ObservedKey {
                    name: own_key,
                    revision: stored.as_ref().map_or(0, KeyValue::mod_revision),
                };
                self.claim(vec![key], &self.address, lease).await?;
                return Ok(Round::Registering);
            }
        }

        let others = members.iter().filter(|member| member.lease() != lease);
        let prefix_len = client.key("members/").len();
        let names = others
            .clone()
            .map(|member| String::from_utf8_lossy(&member.key()[prefix_len..]));

        let mut peers = shared.peers.lock();
        let since = |name: &str| peers.get(name).copied().unwrap_or_else(Instant::now);
        *peers = names.map(|name| (name.to_string(), since(&name))).collect();

        Ok(Round::Member(others.map(text).collect()))
    }

    /// Stores the shared settings under `lease`, and compares them with those that have been there
    /// for longest.
    async fn share_settings(&self, lease: i64) -> Result<Result<(), ClusterError>, StoreError> {
        let client = &self.shared.client;
        let key = client.key(format_args!("shared-settings/{}", self.node));
        let leased = PutOptions::new().with_lease(lease);
        let oldest = GetOptions::new()
            .with_prefix()
            .with_limit(1)
            .with_sort(SortTarget::Create, SortOrder::Ascend);
        let txn = Txn::new().and_then([
            TxnOp::put(&*key, &*self.settings, Some(leased)),
            TxnOp::get(client.key("shared-settings/"), Some(oldest)),
        ]);

        let stored = client.txn(self.ttl / 2, txn).await?.next_key();
        let others = stored.as_ref().map(text).unwrap_or_default();

        let place = "on a running node";
        let remedy = "stop all nodes first";
        Ok(shared_settings::compare(
            &self.settings,
            &others,
            place,
            remedy,
        ))
    }

    /// Tells each candidate its leader. Returns the keys that this node holds, and the vacant ones.
    fn observe_leaders(
        &self,
        leaders: &[KeyValue],
        lease: i64,
        valid_until: Instant,
    ) -> Leaderships {
        let shared = &self.shared;
        let mut held = Vec::new();
        let mut vacant = Vec::new();
        for candidate in shared.candidates.lock().iter() {
            let name = shared.client.key(format_args!("leaders/{}", candidate.log));
            let stored = leaders
                .iter()
                .find(|leader| leader.key() == name.as_bytes());
            let revision = stored.map_or(0, KeyValue::mod_revision);
            let key = ObservedKey { name, revision };

            match stored {
                _ if self.resigned.contains(&key) => {}
                Some(leader) if leader.lease() != 0 => {
                    let term = shared.joined.token_floor() + leader.mod_revision().cast_unsigned();
                    let node = text(leader);
                    let is_own = leader.lease() == lease;
                    candidate.observe(LeaderInfo::new(node, term), is_own, valid_until);
                    if is_own {
                        held.push((candidate.clone(), key));
                    }
                }
                // A key that was overwritten without a lease would never expire.
                _ => {
                    candidate.reset();
                    vacant.push((candidate.clone(), key));
                }
            }
        }

        Leaderships { held, vacant }
    }

    fn name_is_taken(&mut self, since: Option<Instant>, address: &str) -> Round {
        let since = since.unwrap_or_else(Instant::now);
        self.name_taken_since = Some(since);
        let taken = format!("the node at {address} has the name {} in etcd", self.node);

        // The lease of a crashed predecessor expires sooner, even if an election in etcd resets it.
        if since.elapsed() < self.ttl * 3 {
            return Round::NameTaken(format!("{taken}; waiting for its lease to expire"));
        }

        let reason = format!("{taken} and is still running; give each node its own name");
        Round::Refused(ClusterError::config("node.name", reason))
    }

    /// Renews the lease, or replaces it if it is gone. Returns it and until when it is valid.
    async fn renew(&mut self) -> Result<(i64, Instant), StoreError> {
        let client = &self.shared.client;
        let ttl = self.ttl;
        let valid_until = Instant::now() + ttl.mul_f64(LEASE_SAFETY_FACTOR);

        if let Some(lease) = self.lease {
            let keep_alive = |mut client: etcd_client::Client| async move {
                match client.lease_keep_alive(lease).await {
                    Ok(_) => Ok(true),
                    // This is how etcd-client reports a response with a TTL of 0.
                    Err(Error::LeaseKeepAliveError(_)) => Ok(false),
                    Err(error) => Err(error),
                }
            };

            // The short timeout leaves time to try another endpoint.
            if client.call(ttl / 2, keep_alive).await? {
                return Ok((lease, valid_until));
            }

            tracing::warn!(
                node = self.node,
                "the node's lease in etcd has expired or was revoked"
            );
            self.lease = None;
            for candidate in self.shared.candidates.lock().iter() {
                candidate.reset();
            }
        }

        let grant = |mut client: etcd_client::Client| async move {
            client.lease_grant(ttl.as_secs().cast_signed(), None).await
        };
        let lease = client.call(TIMEOUT, grant).await?.id();
        self.lease = Some(lease);

        Ok((lease, valid_until))
    }

    /// Puts `value` under `lease` into `keys`, unless one has changed since its given revision.
    async fn claim(
        &self,
        keys: Vec<ObservedKey>,
        value: &str,
        lease: i64,
    ) -> Result<(), StoreError> {
        if keys.is_empty() {
            return Ok(());
        }

        let client = &self.shared.client;
        let mut conditions = vec![self.shared.joined.is_current(client)];
        let mut puts = Vec::new();
        for ObservedKey { name, revision } in keys.into_iter().take(MAX_CLAIMS) {
            conditions.push(Compare::mod_revision(&*name, CompareOp::Equal, revision));
            let options = PutOptions::new().with_lease(lease);
            puts.push(TxnOp::put(name, value, Some(options)));
        }

        let txn = Txn::new().when(conditions).and_then(puts);
        client.txn(self.ttl / 2, txn).await?;
        self.shared.wake.notify_one();
        Ok(())
    }

    /// Permanently ends all leaderships on this node.
    pub(super) fn resign(&self) {
        for candidate in self.shared.candidates.lock().iter() {
            candidate.reset();
            candidate.lease().close();
        }
    }

    /// Lets other nodes take the leaderships and the name at once. Call it after `resign`.
    pub(super) async fn revoke(&mut self) {
        let Some(lease) = self.lease.take() else {
            return;
        };

        let revoke =
            |mut client: etcd_client::Client| async move { client.lease_revoke(lease).await };
        if let Err(error) = self.shared.client.call(self.ttl.min(TIMEOUT), revoke).await {
            tracing::warn!(%error, "failed to revoke the node's lease in etcd; it will expire");
        }
    }
}

fn text(stored: &KeyValue) -> String {
    String::from_utf8_lossy(stored.value()).into_owned()
}
