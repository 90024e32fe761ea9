//! [`Service`]: a node with a key-value store, locks and durable accounts.

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join4;
use greenroom::Entities;
use greenroom::durable::store::{EntityStoreState, ReplicatedEntityStore};
use greenroom::durable::{DurableConfig, EntityRuntime};
use greenroom::prelude::*;
use greenroom::remote::Node;
use greenroom_protocols::journal::{JournalStore, Storage};
use greenroom_protocols::lock::{Locks, with_lock};
use greenroom_protocols::replicated_log::{
    KeyValue, KvCommand, MemberKind, NodeName, RaftConfig, ReplicatedLog, StateMachine,
};
use greenroom_protocols::sharding::{ShardLease, Sharding, ShardingConfig};
use tokio::time::{Instant, sleep};

pub(super) const SECOND: Duration = Duration::from_secs(1);

pub(super) fn name(node: &str) -> NodeName {
    node.parse().expect("the node name is valid")
}

/// Repeats `attempt` until it succeeds. The time limit allows for a heavily loaded host.
pub(super) async fn retry<T, E: Debug>(attempt: impl AsyncFn() -> Result<T, E>) -> T {
    let deadline = Instant::now() + 300 * SECOND;
    loop {
        match attempt().await {
            Ok(value) => return value,
            Err(error) => assert!(Instant::now() < deadline, "still failing: {error:?}"),
        }
        sleep(SECOND / 10).await;
    }
}

struct Account;

#[entity(name = "accounts", state = u64, event = u64)]
impl Account {
    fn apply(balance: &mut u64, added: &u64) {
        *balance += added;
    }

    /// Raises the balance to `target`, and replies with the previous one.
    #[message]
    fn top_up(&self, target: u64, ctx: &mut EntityContext<Self>) -> u64 {
        let balance = *ctx.state();
        ctx.persist(target.saturating_sub(balance));
        balance
    }
}

/// Reveals the epoch of its shard, which a durable entity does not see.
struct Tenant(ShardLease);

#[actor(remote = "test/tenant@1")]
impl Tenant {
    #[message]
    fn epoch(&mut self, reply: Reply<u64>) -> ActorResult {
        let epoch = self.0.epoch().ok_or_else(|| Failure::message("no lease"))?;
        reply.send(epoch.number());
        Ok(())
    }
}

#[derive(Clone)]
pub(super) struct Service {
    pub(super) system: System,
    pub(super) journals: JournalStore,
    pub(super) kv: ReplicatedLog<KeyValue>,
    pub(super) locks: ReplicatedLog<Locks>,
    accounts: DurableEntities<Account>,
    tenants: Entities<u32, TenantMsg>,
}

async fn start_log<A: StateMachine>(
    (system, node, journals, members, config): (
        &System,
        &Node,
        &JournalStore,
        &[&str],
        &RaftConfig,
    ),
    log: &str,
) -> Result<ReplicatedLog<A>, Failure> {
    let builder = ReplicatedLog::builder(node, log).config(config.clone());
    let mut builder = builder.snapshot_every(16);
    for member in members {
        builder = builder.initial_member(name(member), MemberKind::Voter, *member);
    }
    Ok(builder.start(system, journals.journal(log)).await?)
}

impl Service {
    /// Starts the node. It stores entities in `external` if given, and in its own log otherwise.
    pub(super) async fn start(
        system: &System,
        node: &Node,
        storage: impl Storage,
        members: &[&str],
        external: Option<ReplicatedLog<EntityStoreState>>,
        (raft, sharding): (RaftConfig, ShardingConfig),
    ) -> Result<Self, Failure> {
        let journals = JournalStore::open(system, "journals", storage).await?;
        let context = (system, node, &journals, members, &raft);
        let (kv, locks, shards, events) = try_join4(
            start_log(context, "kv"),
            start_log(context, "locks"),
            start_log(context, "shards"),
            start_log(context, "events"),
        )
        .await?;
        let sharding = Sharding::builder(node, "bank").config(sharding);
        let sharding = sharding.coordinator_log(&shards).start(system).await?;
        let store = ReplicatedEntityStore::new(&external.unwrap_or(events));
        let runtime = EntityRuntime::new(system, &sharding, Arc::new(store));
        let accounts = runtime.start(DurableConfig::default(), |_| Account).await?;
        let tenants = sharding.entities("tenants", |_: &u32, lease| Tenant(lease));
        Ok(Self {
            system: system.clone(),
            journals,
            kv,
            locks,
            accounts,
            tenants: tenants.await?,
        })
    }

    /// Writes the key `key`, and returns its version.
    pub(super) async fn put(&self, key: u64) -> u64 {
        let put = KvCommand::Put(key.to_string(), vec![7; 100]);
        let version = retry(async || self.kv.propose(&put).await).await;
        version.expect("a put has no conflict")
    }

    /// Returns the lowest key that has not been written.
    pub(super) async fn first_missing_key(&self) -> u64 {
        let query = |kv: &KeyValue| (0..).find(|key: &u64| kv.get(&key.to_string()).is_none());
        let key = retry(async || self.kv.read(query).await).await;
        key.expect("the store is finite")
    }

    /// Acquires and releases a lock, and returns its fencing token.
    pub(super) async fn lock_token(&self) -> u64 {
        retry(async || {
            let token = with_lock(&self.locks, "report", 5 * SECOND, async |it| it.fence(()));
            let token = token.await?.ok_or_else(|| Failure::message("no lease"))?;
            Ok::<_, Failure>(token.epoch().number())
        })
        .await
    }

    /// Returns the epoch of a shard.
    pub(super) async fn shard_epoch(&self) -> u64 {
        retry(async || Ok::<_, Failure>(self.tenants.get(&0)?.epoch().await?)).await
    }

    /// Raises an account's balance to `target`, and returns the previous balance.
    pub(super) async fn top_up(&self, target: u64) -> u64 {
        let (account, id) = (self.accounts.get("savings"), self.system.random());
        retry(async || account.top_up(target).request_id(id.to_string()).await).await
    }

    /// Waits until the members of the key-value log are exactly the voters `nodes`.
    pub(super) async fn wait_for_voters(&self, nodes: &[&str]) {
        let raft = self.kv.raft_handle().expect("the log is built in");
        let voters = nodes.iter().map(|node| (name(node), MemberKind::Voter));
        let expected: Vec<_> = voters.collect();
        retry(async || {
            let members = raft.status().await.expect("the replica runs").members;
            let actual = members.members().map(|(id, kind)| (id.node.clone(), kind));
            let actual: Vec<_> = actual.collect();
            (actual == expected).then_some(()).ok_or(actual)
        })
        .await;
    }
}
