//! [`EtcdSession`]: the node's lease in etcd, which holds its name and its leaderships.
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
use greenroom_protocols::replicated_log::external::StoreError;
use greenroom_resilience::logging;
use tokio::time::Instant;

use super::client::{Client, TIMEOUT};
use super::handover::{LeaderKeys, ObservedKey, split_by_yielding};
use super::settings::{Joined, Settings};
use super::store::{Etcd, NAME};
use super::system_key;
use crate::backend::external::{
    Candidates, Exit, LEASE_SAFETY_FACTOR, Member, Round, Session, delay_start,
};
use crate::backend::{old_nodes, shared_settings};
use crate::config::{Config, EtcdConfig};
use crate::error::ClusterError;
use crate::node::LocalNode;

/// The number of members that a round reads. Gossip finds the others.
const MAX_PEERS: i64 = 16;

/// Substrings of etcd's authentication and authorization errors, which are not retried.
const ACCESS_ERRORS: [&str; 4] = [
    "authentication failed",
    "authentication is not enabled",
    "permission denied",
    "user name is empty",
];

/// The most keys that one transaction takes. etcd allows 128 operations.
pub(super) const MAX_CLAIMS: usize = 64;

pub(super) struct EtcdSession {
    pub(super) etcd: Arc<Etcd>,
    pub(super) candidates: Candidates,
    address: String,
    /// The [`shared_settings`] of this node.
    settings: String,
    pub(super) ttl: Duration,
    lease: Option<i64>,
    /// The lease and the health in the key of each candidate.
    pub(super) advertised: BTreeMap<String, (i64, Health)>,
    /// The leader keys that this node is deleting. It must not lead under one of them again,
    /// because a deletion that has timed out can take effect at any time.
    pub(super) resigned: BTreeSet<ObservedKey>,
}

/// The leader keys that are not held by another node.
struct Leaderships {
    held: LeaderKeys,
    vacant: LeaderKeys,
}

/// Registers the node in etcd. It stays registered until its system stops.
pub(in crate::backend) async fn join(
    local: &LocalNode,
    config: &Config,
) -> Result<Arc<Member>, ClusterError> {
    let client = Arc::new(Client::new(&config.etcd, &config.cluster_name)?);
    old_nodes::wait_until_stopped(local, || find_old_node(&client, local)).await?;

    let mut outage = None;
    let joined = loop {
        match admit(&client, config).await {
            Ok(joined) => break joined?,
            Err(error) => delay_start::<EtcdSession>(local, &error, &mut outage).await?,
        }
    };

    let etcd = Arc::new(Etcd {
        system: local.system.clone(),
        client,
        joined,
        node: local.node.name().to_owned(),
    });
    let candidates = Candidates::default();
    let session = EtcdSession {
        etcd: Arc::clone(&etcd),
        candidates: candidates.clone(),
        address: local.advertised_address(),
        settings: shared_settings::describe(config),
        ttl: config.etcd.lease_ttl,
        lease: None,
        advertised: BTreeMap::new(),
        resigned: BTreeSet::new(),
    };

    Member::join(local, etcd, candidates, session).await
}

async fn find_old_node(client: &Client, local: &LocalNode) -> Result<Option<String>, ClusterError> {
    let mut outage = None;
    loop {
        match Settings::find_old_node(client).await {
            Ok(found) => return Ok(found),
            Err(error) => delay_start::<EtcdSession>(local, &error, &mut outage).await?,
        }
    }
}

/// Stores the system and the settings of the node, or checks them against the stored ones. Only
/// retry an outer error.
async fn admit(
    client: &Client,
    config: &Config,
) -> Result<Result<Joined, ClusterError>, StoreError> {
    // First, because a higher cluster ID in the settings would stop the owner's nodes.
    if let Err(refusal) = system_key::check(client, config).await? {
        return Ok(Err(refusal));
    }

    let settings = Settings {
        shard_count: config.sharding.values().shard_count,
        cluster_id: config.cluster_id,
        has_lost_data: false,
        is_outdated: false,
    };

    match settings.join(client).await? {
        Ok(joined) => Ok(system_key::claim(client, config).await?.map(|()| joined)),
        Err(refusal) => Ok(Err(refusal)),
    }
}

/// Returns whether `etcd` has a cluster named `cluster` that this node may have been a part of.
pub(in crate::backend) async fn has_data_of(
    etcd: &EtcdConfig,
    cluster: &str,
    local: &LocalNode,
) -> Result<bool, ClusterError> {
    let client = Client::new(etcd, cluster)?;

    let find = || async {
        let is_foreign = system_key::is_of_another(&client, local.system.name()).await?;
        Ok(!is_foreign && Settings::exist(&client).await?)
    };

    let mut outage = None;
    loop {
        match find().await {
            Ok(exists) => return Ok(exists),
            // The node can have stored nothing under keys that it may not read.
            Err(error) if EtcdSession::refusal(&error).is_some() => return Ok(false),
            Err(error) => delay_start::<EtcdSession>(local, &error, &mut outage).await?,
        }
    }
}

impl Session for EtcdSession {
    const STORE: &'static str = NAME;
    const ROUNDS_PER_TTL: u32 = 5;

    fn refusal(error: &StoreError) -> Option<ClusterError> {
        let text = error.to_string();
        let remedy = "if etcd has authentication enabled, give the name and the password of a user \
                      that may read and write the keys under `etcd.prefix`";

        let is_denied = ACCESS_ERRORS.iter().any(|part| text.contains(part));
        is_denied.then(|| ClusterError::config("etcd.user", format!("{text}; {remedy}")))
    }

    fn explain_outage(error: &StoreError) -> ClusterError {
        let text = error.to_string();
        let remedy = if text.contains("database space exceeded") {
            "free space or raise etcd's quota, and run `etcdctl alarm disarm`"
        } else {
            "check that etcd runs and has a quorum, and the URL and the TLS files"
        };
        ClusterError::config("etcd.endpoints", format!("{text}; {remedy}"))
    }

    async fn round(&mut self) -> Result<Round, StoreError> {
        let (lease, valid_until) = self.renew().await?;

        let etcd = Arc::clone(&self.etcd);
        let client = &etcd.client;
        let own_key = client.key(format_args!("members/{}", self.etcd.node));
        let prefix = || GetOptions::new().with_prefix();
        let txn = Txn::new().and_then([
            Joined::get(client),
            TxnOp::get(&*own_key, None),
            TxnOp::get(client.key("members/"), Some(prefix().with_limit(MAX_PEERS))),
            TxnOp::get(client.key("leaders/"), Some(prefix())),
        ]);

        let mut response = client.txn(self.ttl / 2, txn).await?;
        etcd.joined.check(client, response.next_key())?;

        let own = response.next_key();
        let members = response.next_range();
        let leaders = response.next_range();

        let Leaderships { held, vacant } = self.observe_leaders(&leaders, lease, valid_until);
        match own {
            // This session has registered the name.
            Some(own) if own.lease() == lease => {
                let wanted = split_by_yielding(&etcd, vacant).await?.wanted;
                let keys = wanted.into_iter().map(|(_, key)| key).collect();
                self.claim(keys, &self.etcd.node, lease).await?;
                self.advertise(lease).await?;
                self.hand_over(held).await?;
            }
            // Another session, perhaps of an earlier process, still has the name.
            Some(other) if other.lease() != 0 => {
                return Ok(Round::name_taken(&etcd.node, &text(&other), NAME));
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
        let peer = |member: &KeyValue| {
            let name = String::from_utf8_lossy(&member.key()[prefix_len..]);
            (name.into_owned(), text(member))
        };
        Ok(Round::Member(others.map(peer).collect()))
    }

    async fn leave(&mut self, exit: Exit) {
        let Etcd { client, joined, .. } = &*self.etcd;
        if exit == Exit::DataLost
            && let Err(error) = joined.record_data_loss(client).await
        {
            logging::error!(%error, "failed to record the data loss in etcd");
        }

        let Some(lease) = self.lease.take() else {
            return;
        };

        let revoke =
            |mut client: etcd_client::Client| async move { client.lease_revoke(lease).await };
        if let Err(error) = client.call(self.ttl.min(TIMEOUT), revoke).await {
            logging::warn!(%error, "failed to revoke the node's lease in etcd; it will expire");
        }
    }
}

impl EtcdSession {
    /// Stores the shared settings under `lease`, and compares them with those that have been there
    /// for longest.
    async fn share_settings(&self, lease: i64) -> Result<Result<(), ClusterError>, StoreError> {
        let client = &self.etcd.client;
        let key = client.key(format_args!("shared-settings/{}", self.etcd.node));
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
        let etcd = &self.etcd;
        let mut held = Vec::new();
        let mut vacant = Vec::new();
        for candidate in self.candidates.list() {
            let name = etcd.client.key(format_args!("leaders/{}", candidate.log));
            let stored = leaders
                .iter()
                .find(|leader| leader.key() == name.as_bytes());
            let revision = stored.map_or(0, KeyValue::mod_revision);
            let key = ObservedKey { name, revision };

            match stored {
                _ if self.resigned.contains(&key) => {}
                Some(leader) if leader.lease() != 0 => {
                    let term = etcd.joined.token_floor() + leader.mod_revision().cast_unsigned();
                    let node = text(leader);
                    let is_own = leader.lease() == lease;
                    candidate.observe(LeaderInfo::new(node, term), is_own, valid_until);
                    if is_own {
                        held.push((candidate, key));
                    }
                }
                // A key that was overwritten without a lease would never expire.
                _ => {
                    candidate.reset();
                    vacant.push((candidate, key));
                }
            }
        }

        Leaderships { held, vacant }
    }

    /// Renews the lease, or replaces it if it is gone. Returns it and until when it is valid.
    async fn renew(&mut self) -> Result<(i64, Instant), StoreError> {
        let client = &self.etcd.client;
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

            logging::warn!(
                node = self.etcd.node,
                "the node's lease in etcd has expired or was revoked"
            );
            self.lease = None;
            self.candidates.reset();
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

        let client = &self.etcd.client;
        let mut conditions = vec![self.etcd.joined.is_current(client)];
        let mut puts = Vec::new();
        for ObservedKey { name, revision } in keys.into_iter().take(MAX_CLAIMS) {
            conditions.push(Compare::mod_revision(&*name, CompareOp::Equal, revision));
            let options = PutOptions::new().with_lease(lease);
            puts.push(TxnOp::put(name, value, Some(options)));
        }

        let txn = Txn::new().when(conditions).and_then(puts);
        client.txn(self.ttl / 2, txn).await?;
        self.candidates.request_round();
        Ok(())
    }
}

fn text(stored: &KeyValue) -> String {
    String::from_utf8_lossy(stored.value()).into_owned()
}
