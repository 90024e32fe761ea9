//! The clients of the shop, which repeat some of their requests after a restore.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::future::pending;
use std::time::Duration;

use greenroom::durable::{CommandError, InboxMessage, Update};
use greenroom::prelude::*;
use greenroom::saga::SagaError;
use greenroom::testkit::ClusterFault;
use greenroom::unstable::machine::SeededRng;
use tokio::time::{sleep, timeout};

use super::Sim;
use super::shop::{
    BRANCHES, Booking, HistoryCalls as _, Outside, PAID, Shop, WALLETS, Wallet, WalletCalls as _,
};
use crate::SECOND;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// A call with a request ID.
    Payment,
    /// A payment that is a row of the inbox.
    Row,
    PaidOrder,
    UnpaidOrder,
    Transfer,
    /// A transfer of which one branch may miss the decision.
    InterruptedTransfer,
    /// A transfer of which the first branch crashes after its vote. It lasts until the loss.
    HalfTransfer,
}

impl Kind {
    /// The kinds of the steady load, each as often as it occurs.
    const LOAD: [Self; 10] = [
        Self::Payment,
        Self::Payment,
        Self::Row,
        Self::Row,
        Self::PaidOrder,
        Self::PaidOrder,
        Self::PaidOrder,
        Self::UnpaidOrder,
        Self::Transfer,
        Self::InterruptedTransfer,
    ];

    pub(super) fn random(rng: &mut SeededRng) -> Self {
        Self::LOAD[rng.random_below(Self::LOAD.len() as u64) as usize]
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Request {
    pub(super) number: u32,
    pub(super) kind: Kind,
    /// The time between the two halves of the request, if it has two.
    pause: Duration,
}

impl Request {
    pub(super) fn new(number: u32, kind: Kind, rng: &mut SeededRng) -> Self {
        let longest = match kind {
            Kind::InterruptedTransfer => Duration::from_millis(40),
            _ => 3 * SECOND,
        };

        Self {
            number,
            kind,
            pause: rng.duration_up_to(longest),
        }
    }
}

pub(super) struct Clients<'a> {
    pub(super) sim: &'a Sim,
    pub(super) outside: &'a Outside,
    /// The requests that the restored data, or the application's database, must have.
    pub(super) owed: RefCell<BTreeSet<u32>>,
}

impl Clients<'_> {
    pub(super) async fn send(&self, request: Request) {
        let number = request.number;
        match request.kind {
            Kind::Payment | Kind::UnpaidOrder => self.repeat(request).await,
            Kind::Row => {
                let row = InboxMessage::entity::<Wallet>(&(number % WALLETS)).pay(number);
                let mut transaction = self.outside.inbox().begin();
                transaction.send(&row.expect("it is small"));
                sleep(request.pause / 4).await;
                transaction.commit();
            }
            Kind::PaidOrder => {
                self.repeat(request).await;
                sleep(request.pause).await;
                self.confirm_payment(number).await;
            }
            Kind::Transfer => self.transfer(number).await,
            Kind::InterruptedTransfer => {
                let cut_off = async {
                    sleep(request.pause).await;
                    let fault = ClusterFault::Partition(vec![1 + number as usize % 2]);
                    self.sim.inject_for(fault, 3 * SECOND).await;
                };
                tokio::join!(self.transfer(number), cut_off);
            }
            Kind::HalfTransfer => {
                // The delay leaves the first vote the time to get out.
                let delay = ClusterFault::Delay(2, Duration::from_millis(100));
                self.sim.inject(delay);

                let crash = async {
                    self.wait_for_vote(1, number).await;
                    self.wait_for_vote(2, number).await;
                    self.sim.inject(ClusterFault::Crash(1));
                    pending::<()>().await;
                };
                tokio::join!(self.transfer(number), crash);
            }
        }
    }

    /// Sends the part of `request` that has an ID, until it is acknowledged.
    pub(super) async fn repeat(&self, request: Request) {
        let number = request.number;
        let id = number.to_string();
        if request.kind == Kind::Payment {
            let pay = async |shop: &Shop| {
                let wallet = shop.wallets.get(&(number % WALLETS));
                wallet.pay(number).request_id(&id).await
            };
            self.sim.retry(pay).await;
        } else {
            let start = async |shop: &Shop| shop.orders.start(&id, number).await;
            self.sim.retry(start).await;
        }

        self.owed.borrow_mut().insert(number);
    }

    pub(super) async fn confirm_payment(&self, order: u32) {
        let signal = async |shop: &Shop| match shop.orders.signal(order.to_string(), PAID, ()).await
        {
            Err(SagaError::NotFound(_) | SagaError::SignalTimedOut | SagaError::Finished) => Ok(()),
            result => result,
        };
        self.sim.retry(signal).await;
    }

    async fn wait_for_vote(&self, node: usize, transfer: u32) {
        let row = transfer.to_string();
        let has_voted = async |shop: &Shop| {
            let in_doubt = shop.branch.as_ref()?.participant.in_doubt().await.ok()?;
            in_doubt
                .into_iter()
                .find(|voted| voted.locks.contains(&row))
        };

        while self.sim.call(node, has_voted).await.flatten().is_none() {
            sleep(Duration::from_millis(1)).await;
        }
    }

    /// Tries once. Whether it commits is up to the faults.
    async fn transfer(&self, number: u32) {
        let transfer = async |shop: &Shop| -> ActorResult {
            let coordinator = shop.cluster.coordinator().await?;
            let transaction = coordinator.begin();
            let transaction = transaction.enlist(&BRANCHES[0], &Booking(number));
            let transaction = transaction.enlist(&BRANCHES[1], &Booking(number));
            transaction.commit().await?;
            Ok(())
        };
        _ = timeout(10 * SECOND, self.sim.call(0, transfer)).await;
    }
}

/// Follows the events of one history, as a browser does that reconnects now and then.
#[derive(Debug, Clone)]
pub(super) struct Subscriber {
    pub(super) key: u32,
    revision: Option<u64>,
    pub(super) payments: Vec<u32>,
}

impl Subscriber {
    pub(super) const fn new(key: u32) -> Self {
        Self {
            key,
            revision: None,
            payments: Vec::new(),
        }
    }

    /// Resumes after the last revision that it has seen, and reads until nothing more arrives.
    pub(super) async fn catch_up(&mut self, sim: &Sim) {
        let before = self.clone();
        *self = sim.retry(async |shop| before.read(shop).await).await;
        assert!(self.revision >= before.revision, "{before:?}, {self:?}");
    }

    async fn read(&self, shop: &Shop) -> Result<Self, CommandError> {
        let history = shop.histories.get(&self.key);
        history.recorded().await?;

        let mut updates = history.subscribe();
        if let Some(revision) = self.revision {
            updates.resume_after(revision);
        }

        let mut seen = self.clone();
        while let Ok(update) = timeout(SECOND / 4, updates.next()).await {
            match update? {
                Update::State(payments) => seen.payments = payments,
                Update::Event(payment) => seen.payments.push(payment),
            }
            seen.revision = updates.revision();
        }

        Ok(seen)
    }
}
