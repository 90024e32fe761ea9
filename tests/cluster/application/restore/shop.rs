//! The application that is restored, and the systems around it, which are not.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use greenroom::durable::{Change, FeedItem, Inbox, Projection, StepError, Task};
use greenroom::prelude::*;
use greenroom::saga::{SagaDefinition, SagaSignal, Sagas, StepContext};
use greenroom::testkit::{ExternalService, MemoryInbox, Simulation};
use greenroom::two_phase::{
    Participant, ParticipantKey, TableOperation, TableTransaction, TransactionalTable,
};
use serde::{Deserialize, Serialize};

pub(super) const WALLETS: u32 = 3;
pub(super) const PROJECTION: &str = "statements";

pub(super) const PAID: SagaSignal<()> = SagaSignal::new("paid");

/// Longer than all faults, so that only an outage outlasts it.
pub(super) const PAY_WITHIN: Duration = Duration::from_mins(30);

/// Each is on the node with the next number, and keeps its journal in a restore.
pub(super) const BRANCHES: [ParticipantKey<Booking>; 2] = [
    ParticipantKey::from_static("north"),
    ParticipantKey::from_static("south"),
];

/// The records of the provider, which charges and ships. It knows each request by its number.
#[derive(Debug, Default, Clone)]
pub(super) struct Records {
    /// The request of each idempotency key.
    pub(super) charges: BTreeMap<String, u32>,
    pub(super) shipped: BTreeSet<u32>,
    pub(super) released: BTreeSet<u32>,
}

impl Records {
    pub(super) fn charges_of(&self, request: u32) -> usize {
        self.charges.values().filter(|of| **of == request).count()
    }
}

/// The application's own database.
#[derive(Debug, Default)]
pub(super) struct Database {
    pub(super) inbox: MemoryInbox,
    /// The read model: the revision and the state of each wallet.
    pub(super) statements: BTreeMap<u32, (u64, Vec<u32>)>,
}

#[derive(Clone)]
pub(super) struct Outside {
    pub(super) provider: ExternalService<Records>,
    pub(super) database: ExternalService<Database>,
}

impl Outside {
    pub(super) fn new() -> Self {
        Self {
            provider: ExternalService::new("provider"),
            database: ExternalService::new("database"),
        }
    }

    pub(super) fn inbox(&self) -> MemoryInbox {
        self.database.inspect(|database| database.inbox.clone())
    }

    pub(super) fn simulation(&self) -> Simulation<Shop> {
        let outside = self.clone();
        Simulation::new(3, move |cluster| setup(cluster, outside.clone()))
            .service(&self.provider)
            .service(&self.database)
            .configure(|_, builder| builder.toml("sharding.shard_count = 6"))
    }

    async fn charge(&self, key: String, request: u32) -> Result<(), StepError> {
        let charge = move |records: &mut Records| _ = records.charges.insert(key, request);
        self.provider.call(charge).await.map_err(StepError::unknown)
    }

    /// The guide's upsert, which ignores all but higher revisions.
    async fn upsert(self, item: FeedItem<Wallet>) -> ActorResult {
        let Change::State(payments) = item.change else {
            return Ok(());
        };

        let upsert = move |database: &mut Database| {
            let row = database.statements.entry(item.key).or_default();
            if row.0 < item.number {
                *row = (item.number, payments);
            }
        };
        Ok(self.database.call(upsert).await?)
    }
}

/// Keeps its payments in a list, so that a second delivery shows.
pub(super) struct Wallet(Outside);

#[entity(name = "wallets", key = u32, state = Vec<u32>)]
impl Wallet {
    #[message]
    pub(super) fn pay(&self, request: u32, ctx: &mut EntityContext<Self>) {
        ctx.state_mut().push(request);
        ctx.run().charge(request);
        ctx.send::<History>(&(request % WALLETS)).record(request);
    }

    #[task]
    async fn charge(&self, request: u32, task: Task) -> Result<(), StepError> {
        self.0.charge(task.idempotency_key, request).await
    }

    #[message]
    pub(super) fn payments(&self, ctx: &mut EntityContext<Self>) -> Vec<u32> {
        ctx.state().clone()
    }
}

/// The payments of a wallet as events, which a subscriber follows.
pub(super) struct History;

#[entity(name = "histories", key = u32, state = Vec<u32>, event = u32)]
impl History {
    fn apply(payments: &mut Vec<u32>, request: &u32) {
        payments.push(*request);
    }

    #[message]
    fn record(&self, request: u32, ctx: &mut EntityContext<Self>) {
        ctx.persist(request);
    }

    #[message]
    pub(super) fn recorded(&self, ctx: &mut EntityContext<Self>) -> Vec<u32> {
        ctx.state().clone()
    }
}

/// One half of the transfer with this number, which is also the key of its row.
#[derive(Serialize, Deserialize)]
pub(super) struct Booking(pub(super) u32);

impl TableOperation for Booking {
    type Row = ();

    fn execute(&self, bookings: &mut TableTransaction<'_, ()>) -> ActorResult {
        Ok(bookings.put(&self.0.to_string(), ())?)
    }
}

pub(super) struct Branch {
    pub(super) table: Arc<TransactionalTable<Booking>>,
    pub(super) participant: Participant<TransactionalTable<Booking>>,
}

pub(super) struct Shop {
    pub(super) cluster: Cluster,
    pub(super) wallets: DurableEntities<Wallet>,
    pub(super) histories: DurableEntities<History>,
    pub(super) orders: Sagas<u32>,
    pub(super) branch: Option<Branch>,
}

async fn setup(cluster: Cluster, outside: Outside) -> Result<Shop, Failure> {
    let for_wallets = outside.clone();
    let wallets = cluster.durable(move |_| Wallet(for_wallets.clone()));
    let wallets = wallets.await?;
    let histories = cluster.durable(|_| History).await?;
    let orders = cluster.sagas("orders", order(&outside)?).await?;
    cluster.inbox(Inbox::memory(&outside.inbox())).await?;

    let upsert = move |item| outside.clone().upsert(item);
    let statements = Projection::at_least_once(PROJECTION, upsert);
    cluster.project(statements).await?;

    cluster.coordinator().await?;
    let branch = match cluster.node().name() {
        "n1" => Some(branch(&cluster, &BRANCHES[0]).await?),
        "n2" => Some(branch(&cluster, &BRANCHES[1]).await?),
        _ => None,
    };

    Ok(Shop {
        cluster,
        wallets,
        histories,
        orders,
        branch,
    })
}

async fn branch(cluster: &Cluster, key: &ParticipantKey<Booking>) -> Result<Branch, Failure> {
    let table = Arc::new(TransactionalTable::new(cluster.journal("bookings")?));
    let participant = cluster.participant(key, Arc::clone(&table)).await?;
    Ok(Branch { table, participant })
}

/// Charges a fee, reserves the goods, and ships them once they are paid.
fn order(outside: &Outside) -> Result<SagaDefinition<u32>, Failure> {
    let for_fee = outside.clone();
    let fee = move |step: StepContext<u32>| {
        let outside = for_fee.clone();
        let key = step.idempotency_key().to_string();
        async move { outside.charge(key, *step.input()).await }
    };
    let record = |list: fn(&mut Records) -> &mut BTreeSet<u32>| {
        let provider = outside.provider.clone();
        move |step: StepContext<u32>| {
            let provider = provider.clone();
            let order = *step.input();
            let insert = move |records: &mut Records| _ = list(records).insert(order);
            async move { provider.call(insert).await.map_err(StepError::unknown) }
        }
    };

    let order = SagaDefinition::builder("order")
        .compensatable("reserve", [], fee, record(|records| &mut records.released))
        .wait_for(PAID, ["reserve"], PAY_WITHIN)
        .retriable("ship", ["paid"], record(|records| &mut records.shipped));
    Ok(order.build()?)
}
