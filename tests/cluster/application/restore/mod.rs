//! The law of a restore: what the lost cluster may have done is in doubt, and nothing in doubt is
//! repeated under a new key, or undone, without an operator.
//!
//! Among the other random faults, the cluster is lost, and is restored from a backup of a random
//! earlier moment. In half of the runs, the inbox is restored too, to a moment of its own.

mod clients;
mod operator;
mod shop;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::{join, join_all, join3, join4};
use greenroom::testkit::{ClusterFault, MemoryInbox, SimulatedCluster};
use greenroom::unstable::machine::SeededRng;
use greenroom_support::wait::eventually;
use tokio::time::{sleep, timeout};

use self::clients::{Clients, Kind, Request, Subscriber};
use self::operator::Operator;
use self::shop::{
    HistoryCalls as _, Outside, PAY_WITHIN, PROJECTION, Shop, WALLETS, WalletCalls as _,
};
use crate::SECOND;

type Sim = SimulatedCluster<Shop>;

/// The number of requests before each loss of the cluster.
const REQUESTS: u32 = 20;
const INTERVAL: Duration = Duration::from_millis(250);

struct Run<'a> {
    sim: &'a Sim,
    outside: &'a Outside,
    clients: Clients<'a>,
    operator: Operator<'a>,
    rng: RefCell<SeededRng>,
    requests: RefCell<Vec<Request>>,
    subscribers: [RefCell<Subscriber>; WALLETS as usize],
}

/// What is left once the cluster is lost.
struct Remains {
    backup: Vec<u8>,
    /// The backup of the inbox, if that is lost too.
    inbox: Option<MemoryInbox>,
    /// The requests that the clients have begun.
    requests: Vec<Request>,
}

#[test]
fn nothing_is_repeated_or_undone_after_a_restore() {
    let outside = Outside::new();
    let simulation = outside.simulation().repeat_every(25);
    simulation.run(0..3, async |sim| {
        let run = Run::new(sim, &outside);
        let losses = if sim.seed() % 4 == 0 { 2 } else { 1 };
        for _ in 0..losses {
            let remains = run.serve_until_lost().await;
            run.recover(remains).await;
            run.check().await;
        }
    });
}

impl<'a> Run<'a> {
    fn new(sim: &'a Sim, outside: &'a Outside) -> Self {
        let owed = RefCell::default();
        Self {
            sim,
            outside,
            clients: Clients { sim, outside, owed },
            operator: Operator { sim, outside },
            rng: RefCell::new(SeededRng::new(sim.seed())),
            requests: RefCell::default(),
            subscribers: std::array::from_fn(|key| RefCell::new(Subscriber::new(key as u32))),
        }
    }

    fn moment(&self, within: Duration) -> Duration {
        self.rng.borrow_mut().duration_up_to(within)
    }

    fn toss(&self) -> bool {
        self.rng.borrow_mut().random_bool(0.5)
    }

    fn new_request(&self) -> Request {
        let kind = Kind::random(&mut self.rng.borrow_mut());
        self.new_request_of(kind)
    }

    fn new_request_of(&self, kind: Kind) -> Request {
        let mut requests = self.requests.borrow_mut();
        let request = Request::new(requests.len() as u32, kind, &mut self.rng.borrow_mut());
        requests.push(request);
        request
    }

    /// Sends `count` new requests at a steady rate. Adds each row to `rows` once it is committed.
    async fn serve(&self, count: u32, rows: &RefCell<BTreeSet<u32>>) {
        let send = async |index: u32| {
            sleep(INTERVAL * index).await;
            let request = self.new_request();
            self.clients.send(request).await;
            if request.kind == Kind::Row {
                rows.borrow_mut().insert(request.number);
            }
        };
        join_all((0..count).map(send)).await;
    }

    async fn follow(&self) {
        let follow = async |subscriber: &RefCell<Subscriber>| {
            let mut follower = subscriber.borrow().clone();
            follower.catch_up(self.sim).await;
            subscriber.replace(follower);
        };
        join_all(self.subscribers.iter().map(follow)).await;
    }

    async fn serve_until_lost(&self) -> Remains {
        let period = INTERVAL * REQUESTS;
        let first = self.requests.borrow().len();
        let rows = RefCell::default();

        let traffic = async {
            // Without faults, more is lost, because the cluster gets further.
            let faults = async {
                if self.toss() {
                    self.sim.inject_random_faults(period).await;
                }
            };
            let follow = async {
                loop {
                    self.follow().await;
                }
            };
            join3(faults, self.serve(REQUESTS, &rows), follow).await
        };

        let backup = async {
            sleep(self.moment(period / 2)).await;
            let owed = self.clients.owed.borrow().clone();
            (self.operator.back_up().await, owed)
        };
        let inbox_backup = async {
            sleep(self.moment(period / 2)).await;
            (self.outside.inbox().backup(), rows.borrow().clone())
        };
        let backups = async {
            let backups = join(backup, inbox_backup).await;
            sleep(self.moment(period)).await;

            // Chance alone seldom loses the cluster between the two commits of a transfer.
            if self.toss() {
                let request = self.new_request_of(Kind::HalfTransfer);
                _ = timeout(2 * SECOND, self.clients.send(request)).await;
            }
            backups
        };

        // The loss ends the requests in flight, and leaves the current faults to the restore.
        let ((backup, mut owed), (inbox, saved_rows)) = tokio::select! {
            biased;
            backups = backups => backups,
            (.., never) = traffic => never,
        };

        let inbox = self.toss().then_some(inbox);
        owed.extend(if inbox.is_some() {
            saved_rows
        } else {
            rows.take()
        });
        self.clients.owed.replace(owed);

        let requests = self.requests.borrow()[first..].to_vec();
        Remains {
            backup,
            inbox,
            requests,
        }
    }

    async fn recover(&self, remains: Remains) {
        // The outage outlasts every wait for a payment.
        for node in 0..3 {
            self.sim.inject(ClusterFault::Crash(node));
        }
        self.sim.fast_forward(2 * PAY_WITHIN).await;

        if let Some(backup) = &remains.inbox {
            self.outside.inbox().restore(backup);
        }
        self.sim.restore(&remains.backup).await;

        // In another order than at first, and not all of them, so that the revisions differ.
        let has_id = |kind| matches!(kind, Kind::Payment | Kind::PaidOrder | Kind::UnpaidOrder);
        let repeats = remains.requests.into_iter().rev();
        let repeats =
            repeats.filter(|request| has_id(request.kind) && (self.toss() || self.toss()));
        let (early, late): (Vec<_>, Vec<_>) = repeats.partition(|_| self.toss());

        let runbook = async {
            join_all(early.iter().map(|request| self.clients.repeat(*request))).await;
            self.operator.resume_tasks().await;

            // Whatever does not wait for the operator has time to go wrong.
            let late = join_all(late.iter().map(|request| self.clients.send(*request)));
            join(late, self.operator.decide_transfers()).await;
            self.operator.decide_orders().await;
            self.operator.rebuild_statements().await;
        };
        let faults = async {
            if self.toss() {
                self.sim.inject_random_faults(5 * SECOND).await;
            }
        };
        // While the second branch is down, the first cannot ask it for an outcome.
        let late_branch = async {
            if self.toss() {
                let crash = ClusterFault::Crash(2);
                self.sim.inject_for(crash, 25 * SECOND).await;
            }
        };
        let new_requests = self.serve(REQUESTS / 2, &self.clients.owed);
        join4(runbook, faults, late_branch, new_requests).await;

        // The unpaid orders time out.
        self.drain().await;
        self.sim.fast_forward(2 * PAY_WITHIN).await;
        self.drain().await;
    }

    async fn drain(&self) {
        // The inbox needs a moment to find the rows that the cluster has lost.
        self.sim.settle().await;
        sleep(2 * SECOND).await;

        let inbox = self.outside.inbox();
        eventually("the inbox is empty", async || inbox.backlog() == 0).await;
        self.sim.settle().await;
    }

    async fn check(&self) {
        self.check_nothing_waits().await;

        let bookings = join(self.operator.bookings(1), self.operator.bookings(2)).await;
        assert_eq!(bookings.0, bookings.1, "a transfer is half applied");

        let payments = self.check_views().await;
        let records = self.outside.provider.inspect(Clone::clone);
        let owed = self.clients.owed.borrow();
        for request in &*self.requests.borrow() {
            let allowed = usize::from(owed.contains(&request.number))..=1;
            let charges = records.charges_of(request.number);
            assert!(
                allowed.contains(&charges),
                "{request:?} has {charges} charges"
            );

            if matches!(request.kind, Kind::Payment | Kind::Row) {
                let count = payments
                    .iter()
                    .filter(|paid| **paid == request.number)
                    .count();
                assert!(
                    allowed.contains(&count),
                    "{request:?} is applied {count} times"
                );
            }
        }

        let undone = Vec::from_iter(records.shipped.intersection(&records.released));
        assert!(undone.is_empty(), "shipped and compensated: {undone:?}");
    }

    async fn check_nothing_waits(&self) {
        let waiting = self
            .sim
            .retry(async |shop| shop.orders.waiting("", 10).await);
        let waiting = waiting.await;
        assert!(waiting.is_empty(), "{waiting:?}");
        for node in [1, 2] {
            assert_eq!(self.operator.transfers_in_doubt(node).await, []);
        }

        let status = async |shop: &Shop| shop.wallets.projection(PROJECTION).status().await;
        let status = self.sim.retry(status).await.expect("the projection exists");
        assert!(
            status.paused_shards == 0 && status.error.is_none(),
            "{status:?}"
        );
    }

    /// Compares the read model and the subscribers with the states, and returns all payments.
    async fn check_views(&self) -> Vec<u32> {
        self.follow().await;

        let mut all = Vec::new();
        for subscriber in &self.subscribers {
            let Subscriber {
                key,
                payments: seen,
                ..
            } = subscriber.borrow().clone();
            let recorded = async |shop: &Shop| shop.histories.get(&key).recorded().await;
            assert_eq!(seen, self.sim.retry(recorded).await, "subscriber {key}");

            let payments = async |shop: &Shop| shop.wallets.get(&key).payments().await;
            let payments = self.sim.retry(payments).await;
            let database = &self.outside.database;
            let row = database.inspect(|tables| tables.statements.get(&key).cloned());
            assert_eq!(row.unwrap_or_default().1, payments, "statement {key}");

            all.extend(payments);
        }
        all
    }
}
