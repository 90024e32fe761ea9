//! A workload in which all nodes continuously send to each other, and a log of the deliveries.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use greenroom::prelude::*;
use greenroom::remote::{Node, NodeBuilder};
use greenroom::testkit::TestCluster;
use greenroom::{Listing, ServiceKey};
use parking_lot::Mutex;

pub(crate) const NODES: [&str; 4] = ["ann", "bea", "cal", "dot"];

/// The traffic from one `Writer` to one `Ledger` since the writer looked it up.
#[derive(Debug, Clone, Default)]
pub(crate) struct Flow {
    pub(crate) endpoints: (&'static str, &'static str),
    /// The generations of the sending and the receiving node.
    pub(crate) generations: (u64, u64),
    pub(crate) is_reliable: bool,
    /// The sequence numbers of the handled tells. `asks` holds those of the handled asks.
    pub(crate) tells: Vec<u64>,
    pub(crate) asks: Vec<u64>,
    /// The number of termination signals that the writer received for the ledger.
    pub(crate) terminations: u32,
}

/// Observations shared by all nodes. Survives node restarts.
#[derive(Default)]
pub(crate) struct Log {
    last_generation: u64,
    /// The latest generation of each node.
    generations: BTreeMap<&'static str, u64>,
    pub(crate) flows: Vec<Flow>,
}

impl Log {
    /// Returns whether the sender and the receiver of `flow` are each still in the generation in
    /// which the flow started.
    pub(crate) fn liveness(&self, flow: &Flow) -> (bool, bool) {
        let is_current = |name, generation| self.generations.get(name) == Some(&generation);
        let (from, to) = flow.endpoints;
        let (from_generation, to_generation) = flow.generations;
        (
            is_current(from, from_generation),
            is_current(to, to_generation),
        )
    }
}

pub(crate) type SharedLog = Arc<Mutex<Log>>;

struct Ledger {
    generation: u64,
    log: SharedLog,
}

#[actor(remote = "test/ledger@1")]
impl Ledger {
    #[message]
    fn generation(&mut self) -> u64 {
        self.generation
    }

    #[message]
    fn write(&mut self, flow: u64, number: u64) {
        self.log.lock().flows[flow as usize].tells.push(number);
    }

    /// Notifies the ledger that a `ListingSubscriber` received a new listing.
    #[message]
    fn listed(&mut self, _subscriber: u8) {}

    #[message]
    fn double(&mut self, flow: u64, number: u64) -> u64 {
        self.log.lock().flows[flow as usize].asks.push(number);
        number * 2
    }
}

static LEDGERS: ServiceKey<LedgerMsg> = ServiceKey::new("ledgers");

/// Notifies every listed ledger whenever the listing changes.
struct ListingSubscriber(u8);

impl Actor for ListingSubscriber {
    type Msg = Listing<LedgerMsg>;

    async fn started(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        let receptionist = ctx.system().receptionist();
        assert!(receptionist.subscribe(&LEDGERS, &ctx.myself()));
        Ok(())
    }

    async fn handle(&mut self, listing: Listing<LedgerMsg>, _: &mut Context<Self>) -> ActorResult {
        for ledger in listing.actors {
            // Errors are ignored: a terminated ledger is soon removed from the listing.
            let _ = ledger.try_tell(LedgerMsg::Listed(self.0));
        }
        Ok(())
    }
}

/// Writes to the ledger on another node, and looks it up again after it terminates.
struct Writer {
    node: Node,
    generation: u64,
    to: &'static str,
    log: SharedLog,
    target: Option<(u64, ActorRef<LedgerMsg>)>,
    tells_sent: u64,
    asks_sent: u64,
}

const SEND_TIMEOUT: Duration = Duration::from_secs(1);
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(4);

#[actor]
impl Writer {
    #[started]
    fn on_start(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        let period = Duration::from_millis(1_000);
        Ok(ctx.set_interval("tick", period, || WriterMsg::Tick)?)
    }

    #[message]
    async fn tick(&mut self, ctx: &mut Context<Self>) {
        let Some((flow, ledger)) = &self.target else {
            // Connecting to a node that has shut down would outlast this actor's grace period.
            let _ = tokio::time::timeout(LOOKUP_TIMEOUT, self.find_target(ctx)).await;
            return;
        };

        for _ in 0..2 {
            let sent = ledger
                .write(*flow, self.tells_sent + 1)
                .timeout(SEND_TIMEOUT)
                .await;
            self.tells_sent += u64::from(sent.is_ok());
        }

        self.asks_sent += 1;
        let doubled = ledger
            .double(*flow, self.asks_sent)
            .timeout(SEND_TIMEOUT)
            .await;
        assert!(doubled.is_err() || doubled.is_ok_and(|value| value == self.asks_sent * 2));
    }

    async fn find_target(&mut self, ctx: &mut Context<Self>) {
        let Ok(peer) = self.node.connect(self.to).await else {
            return;
        };
        let Ok(ledger) = peer.lookup::<LedgerMsg>("ledger").await else {
            return;
        };
        let Ok(to_generation) = ledger.generation().await else {
            return;
        };

        let flow = {
            let mut log = self.log.lock();
            let number = log.flows.len() as u64;
            log.flows.push(Flow {
                endpoints: (NODES[self.index()], self.to),
                generations: (self.generation, to_generation),
                is_reliable: number.is_multiple_of(2),
                ..Flow::default()
            });

            number
        };

        ctx.watch_with(&ledger, WriterMsg::LedgerTerminated(flow));
        let is_reliable = flow.is_multiple_of(2);
        let ledger = if is_reliable {
            ledger.reliable()
        } else {
            ledger
        };
        self.target = Some((flow, ledger));
        self.tells_sent = 0;

        self.asks_sent = 0;
    }

    fn index(&self) -> usize {
        let name = self.node.name();
        let index = NODES.iter().position(|candidate| *candidate == name);
        index.expect("node is in `NODES`")
    }

    #[message]
    fn ledger_terminated(&mut self, flow: u64) {
        self.log.lock().flows[flow as usize].terminations += 1;
        if self.target.as_ref().is_some_and(|target| target.0 == flow) {
            self.target = None;
        }
    }
}

async fn setup_node(name: &'static str, log: SharedLog, system: System, node: NodeBuilder) {
    let generation = {
        let mut log = log.lock();
        log.last_generation += 1;
        let next_generation = log.last_generation;
        log.generations.insert(name, next_generation);
        next_generation
    };

    let node = node.start(&system).await.expect("node starts");
    let log_clone = Arc::clone(&log);
    let ledger = system.spawn("ledger", move || Ledger {
        generation,
        log: Arc::clone(&log_clone),
    });
    let ledger = ledger.await.expect("actor starts");
    node.publish("ledger", &ledger);
    assert!(system.receptionist().register(&LEDGERS, &ledger));

    node.share(&LEDGERS).await.expect("key can be shared");
    for number in 0..3 {
        let subscriber = system.spawn(format!("reader-{number}"), move || {
            ListingSubscriber(number)
        });
        subscriber.await.expect("actor starts");
    }

    for to in NODES.into_iter().filter(|to| *to != name) {
        let node = node.clone();
        let log = Arc::clone(&log);
        let writer = system.spawn(format!("to-{to}"), move || Writer {
            node: node.clone(),
            generation,
            to,
            log: Arc::clone(&log),
            target: None,
            tells_sent: 0,
            asks_sent: 0,
        });

        writer.await.expect("actor starts");
    }
}

/// Starts the workload on all nodes and returns the shared log.
pub(crate) async fn start(cluster: &TestCluster) -> SharedLog {
    let log = SharedLog::default();
    for name in NODES {
        let log = Arc::clone(&log);
        let setup =
            async move |system, node| setup_node(name, Arc::clone(&log), system, node).await;
        cluster.start(name, setup).await;
    }

    log
}
