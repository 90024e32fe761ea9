//! [`Load`]: brings orders to the nodes, and remembers what has become of them.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use greenroom::remote::PeerRef;
use hdrhistogram::Histogram;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::desk::{DeskCalls as _, DeskMsg, Taken};
use crate::fleet::Fleet;
use crate::order::Order;

/// What has become of all orders.
pub struct Done {
    pub sent: u64,
    pub refused: u64,
    /// How often money was moved between tills.
    pub moved: u64,
    /// What those that were sent have taken.
    pub taken: Taken,
    /// How long each took, in microseconds.
    pub took: Histogram<u64>,
    /// The same, since somebody has looked last.
    recent: Histogram<u64>,
    /// For each node, when the last one was brought to it that has an end.
    brought: Vec<Option<Instant>>,
}

impl Done {
    /// What half of the orders and 99 of 100 have taken at most since this was asked last, in
    /// milliseconds.
    pub fn recent(&mut self) -> [f64; 2] {
        let within = [0.5, 0.99].map(|part| self.recent.value_at_quantile(part) as f64 / 1e3);
        self.recent.reset();
        within
    }
}

/// Up to an hour, in microseconds and with three digits.
fn histogram() -> Histogram<u64> {
    Histogram::new_with_max(3_600_000_000, 3).expect("that is possible")
}

/// Orders on their way, and the answers.
pub struct Load {
    /// By node: an order is always brought to the same one, which knows it again.
    waiting: Vec<Mutex<VecDeque<Order>>>,
    /// The number of the next one.
    next: AtomicU64,
    done: Mutex<Done>,
    /// How many are being brought, and whether there are to be more.
    under_way: AtomicUsize,
    is_open: watch::Sender<bool>,
}

impl Load {
    /// Brings these orders again and again, so many at a time to each node, and moves money between
    /// tills meanwhile.
    pub fn start(orders: Vec<Order>, fleet: &Fleet, at_a_time: usize) -> Arc<Self> {
        let ways = fleet.ways.clone();
        let mut waiting: Vec<VecDeque<_>> = ways.iter().map(|_| VecDeque::new()).collect();
        for (nth, order) in orders.into_iter().enumerate() {
            waiting[nth % ways.len()].push_back(order);
        }
        // The nodes may know others from before.
        let run = fleet.run << 32;
        let load = Arc::new(Self {
            waiting: waiting.into_iter().map(Mutex::new).collect(),
            next: AtomicU64::new(run),
            done: Mutex::new(Done {
                sent: 0,
                refused: 0,
                moved: 0,
                taken: Taken::default(),
                took: histogram(),
                recent: histogram(),
                brought: vec![None; ways.len()],
            }),
            under_way: AtomicUsize::new(0),
            is_open: watch::Sender::new(false),
        });
        let (own, all) = (Arc::clone(&load), ways.clone());
        tokio::spawn(async move { own.transfer(&all).await });
        for (node, way) in ways.into_iter().enumerate() {
            for _ in 0..at_a_time {
                let (load, way) = (Arc::clone(&load), way.clone());
                tokio::spawn(async move { load.bring(node, &way).await });
            }
        }
        load
    }

    pub fn done(&self) -> MutexGuard<'_, Done> {
        self.done.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether all nodes but this one have had an order that came after that, and has an end.
    pub fn flows(&self, since: Instant, but: Option<usize>) -> bool {
        let done = self.done();
        let mut others = done.brought.iter().enumerate();
        others.all(|(node, brought)| Some(node) == but || *brought > Some(since))
    }

    /// Brings more, or no more for now.
    pub fn open(&self, is_open: bool) {
        self.is_open.send_replace(is_open);
    }

    /// Whether each order that was brought has an end.
    pub fn rests(&self) -> bool {
        self.under_way.load(Ordering::SeqCst) == 0
    }

    /// Moves a few cents from each till to the next but one, again and again.
    async fn transfer(&self, ways: &[PeerRef<DeskMsg>]) {
        let mut is_open = self.is_open.subscribe();
        for nth in 0.. {
            if is_open.wait_for(|it| *it).await.is_err() {
                return;
            }
            let to = format!("node-{}", (nth + 2) % ways.len() + 1);
            if let Ok(desk) = ways[nth % ways.len()].resolve().await {
                // Done or not, the sum is the same.
                let is_moved = desk.transfer(to, 1 + nth as i64 % 9).await;
                self.done().moved += u64::from(is_moved.unwrap_or_default());
            }
            sleep(Duration::from_millis(100)).await;
        }
    }

    /// The next order for a node, with a number that none has had.
    fn next(&self, node: usize) -> Option<Order> {
        let mut waiting = self.waiting[node].lock().ok()?;
        let mut order = waiting.pop_front()?;
        waiting.push_back(order.clone());
        order.id = self.next.fetch_add(1, Ordering::Relaxed);
        Some(order)
    }

    async fn bring(&self, node: usize, way: &PeerRef<DeskMsg>) {
        let mut is_open = self.is_open.subscribe();
        while is_open.wait_for(|it| *it).await.is_ok() {
            // Counted first: whoever closes it sees this one, or is seen.
            self.under_way.fetch_add(1, Ordering::SeqCst);
            let order = is_open.borrow().then(|| self.next(node)).flatten();
            let Some(order) = order else {
                self.under_way.fetch_sub(1, Ordering::SeqCst);
                if *is_open.borrow() {
                    return;
                }
                continue;
            };
            let begun = Instant::now();
            let is_sent = ask(&order, way).await;
            let mut done = self.done();
            done.brought[node] = done.brought[node].max(Some(begun));
            let took = begun.elapsed().as_micros() as u64;
            done.took.saturating_record(took);
            done.recent.saturating_record(took);
            match is_sent {
                true => {
                    done.sent += 1;
                    done.taken.pieces += order.pieces;
                    done.taken.cents += order.cents;
                }
                false => done.refused += 1,
            }
            drop(done);
            self.under_way.fetch_sub(1, Ordering::SeqCst);
        }
    }
}

/// Asks until there is an answer: nobody knows what became of an order without one.
async fn ask(order: &Order, way: &PeerRef<DeskMsg>) -> bool {
    loop {
        if let Ok(desk) = way.resolve().await {
            let answer = desk.order(order.clone()).timeout(Duration::from_secs(5));
            if let Ok(is_sent) = answer.await {
                return is_sent;
            }
        }
        sleep(Duration::from_millis(100)).await;
    }
}
