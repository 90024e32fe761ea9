//! A service whose nodes write to each other all the time, and what became of all that.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use greenroom::prelude::*;
use greenroom::remote::{Node, NodeBuilder};
use greenroom::testkit::Cluster;
use greenroom::{Listing, ServiceKey};
use parking_lot::Mutex;

pub(crate) const NODES: [&str; 4] = ["ann", "bea", "cal", "dot"];

/// What one actor has written to another one, since it found it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Flow {
    pub(crate) way: (&'static str, &'static str),
    /// The lives of both nodes.
    pub(crate) lives: (u64, u64),
    pub(crate) is_reliable: bool,
    /// The numbers of the messages that were handled, and of the questions.
    pub(crate) told: Vec<u64>,
    pub(crate) asked: Vec<u64>,
    /// How often the writer was told that the other one has ended.
    pub(crate) ends: u32,
}

/// Seen from outside of all nodes.
#[derive(Default)]
pub(crate) struct Log {
    begun: u64,
    /// The last life of each node.
    lives: BTreeMap<&'static str, u64>,
    pub(crate) flows: Vec<Flow>,
}

impl Log {
    /// Whether both nodes are still in the lives in which one found the other.
    pub(crate) fn are_there(&self, flow: &Flow) -> (bool, bool) {
        let is_there = |name, life| self.lives.get(name) == Some(&life);
        let ((from, to), (here, there)) = (flow.way, flow.lives);
        (is_there(from, here), is_there(to, there))
    }
}

pub(crate) type Shared = Arc<Mutex<Log>>;

struct Ledger {
    life: u64,
    log: Shared,
}

#[actor(remote = "test/ledger@1")]
impl Ledger {
    #[message]
    fn life(&mut self) -> u64 {
        self.life
    }

    #[message]
    fn write(&mut self, flow: u64, number: u64) {
        self.log.lock().flows[flow as usize].told.push(number);
    }

    /// Some reader has a new list.
    #[message]
    fn listed(&mut self, _reader: u8) {}

    #[message]
    fn double(&mut self, flow: u64, number: u64) -> u64 {
        self.log.lock().flows[flow as usize].asked.push(number);
        number * 2
    }
}

static LEDGERS: ServiceKey<LedgerMsg> = ServiceKey::new("ledgers");

/// Tells all ledgers when there are others.
struct Reader(u8);

impl Actor for Reader {
    type Msg = Listing<LedgerMsg>;

    async fn started(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        let receptionist = ctx.system().receptionist();
        assert!(receptionist.subscribe(&LEDGERS, &ctx.myself()));
        Ok(())
    }

    async fn handle(&mut self, now: Listing<LedgerMsg>, _: &mut Context<Self>) -> ActorResult {
        for ledger in now.actors {
            // Whoever is gone is listed no more soon.
            let _ = ledger.try_tell(LedgerMsg::Listed(self.0));
        }
        Ok(())
    }
}

/// Writes to the ledger of another node, which it looks for again when that has ended.
struct Writer {
    node: Node,
    life: u64,
    to: &'static str,
    log: Shared,
    found: Option<(u64, ActorRef<LedgerMsg>)>,
    told: u64,
    asked: u64,
}

const PATIENCE: Duration = Duration::from_secs(1);

#[actor]
impl Writer {
    #[started]
    fn begin(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        let period = Duration::from_millis(1_000);
        Ok(ctx.set_interval("go on", period, || WriterMsg::GoOn)?)
    }

    #[message]
    async fn go_on(&mut self, ctx: &mut Context<Self>) {
        let Some((flow, ledger)) = &self.found else {
            return self.find(ctx).await;
        };
        for _ in 0..2 {
            let told = ledger.write(*flow, self.told + 1).timeout(PATIENCE).await;
            self.told += u64::from(told.is_ok());
        }
        self.asked += 1;
        let doubled = ledger.double(*flow, self.asked).timeout(PATIENCE).await;
        assert!(doubled.is_err() || doubled.is_ok_and(|it| it == self.asked * 2));
    }

    async fn find(&mut self, ctx: &mut Context<Self>) {
        let Ok(peer) = self.node.connect(self.to).await else {
            return;
        };
        let Ok(ledger) = peer.lookup::<LedgerMsg>("ledger").await else {
            return;
        };
        let Ok(there) = ledger.life().await else {
            return;
        };
        let flow = {
            let mut log = self.log.lock();
            let number = log.flows.len() as u64;
            log.flows.push(Flow {
                way: (NODES[self.index()], self.to),
                lives: (self.life, there),
                is_reliable: number.is_multiple_of(2),
                ..Flow::default()
            });
            number
        };
        ctx.watch_with(&ledger, WriterMsg::Ended(flow));
        let is_reliable = flow.is_multiple_of(2);
        let ledger = if is_reliable {
            ledger.reliable()
        } else {
            ledger
        };
        self.found = Some((flow, ledger));
        (self.told, self.asked) = (0, 0);
    }

    fn index(&self) -> usize {
        let name = self.node.name();
        let index = NODES.iter().position(|known| *known == name);
        index.expect("it is one of them")
    }

    #[message]
    fn ended(&mut self, flow: u64) {
        self.log.lock().flows[flow as usize].ends += 1;
        if self.found.as_ref().is_some_and(|found| found.0 == flow) {
            self.found = None;
        }
    }
}

async fn set_up(name: &'static str, log: Shared, system: System, node: NodeBuilder) {
    let life = {
        let mut log = log.lock();
        log.begun += 1;
        let begun = log.begun;
        log.lives.insert(name, begun);
        begun
    };
    let node = node.start(&system).await.expect("it starts");
    let own = Arc::clone(&log);
    let ledger = system.spawn("ledger", move || Ledger {
        life,
        log: Arc::clone(&own),
    });
    let ledger = ledger.await.expect("it starts");
    node.publish("ledger", &ledger);
    assert!(system.receptionist().register(&LEDGERS, &ledger));
    node.share(&LEDGERS).await.expect("there is room");
    for number in 0..3 {
        let reader = system.spawn(format!("reader-{number}"), move || Reader(number));
        reader.await.expect("it starts");
    }
    for to in NODES.into_iter().filter(|to| *to != name) {
        let (node, log) = (node.clone(), Arc::clone(&log));
        let writer = system.spawn(format!("to-{to}"), move || Writer {
            node: node.clone(),
            life,
            to,
            log: Arc::clone(&log),
            found: None,
            told: 0,
            asked: 0,
        });
        writer.await.expect("it starts");
    }
}

/// Starts all nodes.
pub(crate) async fn start(cluster: &Cluster) -> Shared {
    let log = Shared::default();
    for name in NODES {
        let log = Arc::clone(&log);
        let set_up = async move |system, node| set_up(name, Arc::clone(&log), system, node).await;
        cluster.start(name, set_up).await;
    }
    log
}
