//! Subscribers, and other callers that wait for long, hold up neither commands nor a stop.

use std::cell::Cell;
use std::ops::RangeInclusive;
use std::pin::pin;
use std::time::Duration;

use futures::future::{join, join_all};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use greenroom::durable::{
    CommandError, DurableConfig, DurableEntities, EntityRef, FeedItem, Projection, Subscription,
    Update,
};
use greenroom::prelude::*;
use greenroom::saga::{SagaDefinition, SagaSignal, Sagas};
use greenroom::testkit::ClusterFault::{Delay, Stop};
use greenroom::testkit::{SimulatedCluster, Simulation};
use greenroom_resilience::deadline::Deadline;
use tokio::time::{Instant, sleep, timeout};

use crate::ledger::ms;
use crate::shop::{assert_contains, number, simulation};

/// Shorter than the lease, for which a node waits if a sender does not follow a move.
const PROMPTLY: Duration = Duration::from_millis(1_400);

const PAID: SagaSignal<u64> = SagaSignal::new("paid");

/// An auction, and the number of its node.
struct Auction(usize);

#[entity(name = "auctions", state = u64, event = u64)]
impl Auction {
    fn apply(price: &mut u64, bid: &u64) {
        *price = *bid;
    }

    #[message]
    fn bid(&self, price: u64, ctx: &mut EntityContext<Self>) -> usize {
        ctx.persist(price);
        self.0
    }

    #[message]
    async fn stall(&self, millis: u64) {
        sleep(ms(millis)).await;
    }
}

/// Has a large state after a small event.
struct Banner;

#[entity(name = "banners", state = String, event = usize)]
impl Banner {
    fn apply(text: &mut String, len: &usize) {
        *text = "x".repeat(*len);
    }

    #[message]
    fn resize(&self, len: usize, ctx: &mut EntityContext<Self>) {
        ctx.persist(len);
    }
}

type Auctions = DurableEntities<Auction>;

async fn host(cluster: &Cluster, config: DurableConfig) -> Auctions {
    let node = number(cluster.node().name());
    let started = cluster.durable_with(config, move |_| Auction(node)).await;
    started.expect("start the auctions")
}

fn auctions() -> Simulation<Auctions> {
    simulation(3, async |cluster: Cluster| {
        host(&cluster, DurableConfig::default()).await
    })
}

/// Returns the node of an auction with the price 0, and a reference to it on the next node.
async fn vase(sim: &SimulatedCluster<Auctions>) -> (usize, EntityRef<Auction>) {
    // The shards must have stopped moving.
    sleep(ms(3_000)).await;
    let home = sim.node(0).await.get("vase").bid(0).await.expect("a bid");
    (home, sim.node((home + 1) % 3).await.get("vase"))
}

async fn subscribe(auction: &EntityRef<Auction>, price: u64) -> Subscription<Auction> {
    let mut updates = auction.subscribe();
    assert_eq!(updates.next().await, Ok(Update::State(price)));
    updates
}

async fn expect_bids(updates: &mut Subscription<Auction>, prices: RangeInclusive<u64>) {
    for price in prices {
        assert_eq!(updates.next().await, Ok(Update::Event(price)));
    }
}

async fn run_all(futures: impl Iterator<Item = impl Future<Output = ()>>) {
    FuturesUnordered::from_iter(futures).count().await;
}

async fn stop_promptly<T: 'static>(sim: &SimulatedCluster<T>, node: usize) {
    let cluster = sim.cluster(node).await;
    let began = Instant::now();
    sim.inject(Stop(node));
    cluster.system().terminated().await;

    let elapsed = began.elapsed();
    assert!(elapsed < PROMPTLY, "the stop took {elapsed:?}");
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn idle_subscriber_does_not_delay_a_stop_and_continues_on_the_next_owner() {
    auctions().run(0..2, async |sim| {
        let (home, vase) = vase(sim).await;
        let mut updates = subscribe(&vase, 0).await;

        let operate = async {
            sleep(ms(1_000)).await;
            stop_promptly(sim, home).await;
            assert_ne!(vase.bid(1).await.unwrap(), home);
            Instant::now()
        };

        let (bid_at, ()) = join(operate, expect_bids(&mut updates, 1..=1)).await;
        assert!(bid_at.elapsed() < ms(200), "{:?}", bid_at.elapsed());
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn idle_subscriber_does_not_delay_the_stop_of_its_own_node() {
    auctions().run(0..1, async |sim| {
        let (home, vase) = vase(sim).await;
        let mut updates = subscribe(&vase, 0).await;
        let stop = async {
            sleep(ms(1_000)).await;
            stop_promptly(sim, (home + 1) % 3).await;
        };
        let ((), update) = join(stop, updates.next()).await;
        assert!(update.is_err(), "{update:?}");
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn waits_for_a_projection_or_a_saga_do_not_delay_a_stop() {
    let setup = async |cluster: Cluster| -> (Auctions, Sagas<u32, ()>) {
        let auctions = host(&cluster, DurableConfig::default()).await;
        let handler = |_: FeedItem<Auction>| sleep(ms(25_000)).map(Ok);
        let slow = Projection::at_least_once("slow", handler);
        cluster.project(slow).await.expect("start the projection");

        let order = SagaDefinition::builder("order").wait_for(PAID, [], ms(600_000));
        let order = order.retriable("ship", ["paid"], |_| async { Ok(()) });
        let orders = cluster.sagas("orders", order.build().expect("a valid saga"));
        (auctions, orders.await.expect("start the sagas"))
    };

    simulation(3, setup).run(0..1, async |sim| {
        sleep(ms(3_000)).await;
        let home = sim.node(0).await.0.get("vase").bid(0).await.unwrap();
        let (auctions, orders) = &*sim.node((home + 1) % 3).await;
        let slow = auctions.projection("slow");

        // Enough for every node to run some.
        let results = join_all((0..20).map(async |id| {
            orders.start(id.to_string(), 0).await.unwrap();
            orders.result(id.to_string()).await
        }));

        let stop = async {
            // A wait for a saga begins with short timeouts.
            sleep(ms(16_000)).await;
            stop_promptly(sim, home).await;
        };

        tokio::select! {
            biased;
            () = stop => {}
            waited = slow.wait_for("vase", ms(60_000)) => panic!("{waited:?}"),
            results = results => panic!("{results:?}"),
        }
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn thousands_of_subscribers_displace_no_command() {
    auctions().run(0..1, async |sim| {
        let (home, vase) = vase(sim).await;
        let local = sim.node(home).await.get("vase");

        // Half of them start together.
        let subscribers = (0..6_000_u64).map(async |index| {
            sleep(ms(index.saturating_sub(3_000) / 10)).await;
            let auction = if index % 4 == 0 { &local } else { &vase };
            expect_bids(&mut subscribe(auction, 0).await, 1..=5).await;
        });

        let bid = async {
            sleep(ms(1_000)).await;
            for price in 1..=5 {
                assert_eq!(vase.bid(price).await, Ok(home));
            }
        };
        join(run_all(subscribers), bid).await;
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn subscribers_at_different_positions_leave_room_in_the_mailbox() {
    let config = DurableConfig::default().mailbox_capacity(8);
    let setup = async move |cluster: Cluster| host(&cluster, config.clone()).await;
    let small =
        simulation(3, setup).configure(|_, builder| builder.toml("sharding.buffer_size = 8"));
    small.run(0..1, async |sim| {
        let (home, vase) = vase(sim).await;
        let mut subscribers = Vec::new();
        for price in 1..=100 {
            subscribers.push((subscribe(&vase, price - 1).await, price));
            vase.bid(price).await.unwrap();
        }

        let follow = subscribers.iter_mut().map(async |(updates, first)| {
            sleep(ms(50)).await;
            // The request of a cancelled call still counts.
            assert!(timeout(ms(*first), updates.next()).await.is_err());
            expect_bids(updates, *first..=101).await;
        });

        let bid = async {
            sleep(ms(300)).await;
            assert_eq!(vase.bid(101).await, Ok(home));
        };
        let (stalled, _) = join(vase.stall(500), join(run_all(follow), bid)).await;
        assert_eq!(stalled, Ok(()));
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn subscribers_of_many_entities_displace_no_command_during_a_stop() {
    let toml = "sharding = { shard_count = 3, buffer_size = 64 }";
    let small = auctions().configure(move |_, builder| builder.toml(toml));
    small.run(0..1, async |sim| {
        let (home, vase) = vase(sim).await;
        let node = sim.node((home + 1) % 3).await;
        let started = Cell::new(0);
        let lots: Vec<_> = (0..600)
            .map(|number| node.get(&number.to_string()))
            .collect();
        let follow = lots.iter().map(async |lot| {
            let mut updates = subscribe(lot, 0).await;
            started.set(started.get() + 1);
            expect_bids(&mut updates, 1..=1).await;
        });

        let operate = async {
            while started.get() < lots.len() {
                vase.bid(0).await.unwrap();
            }

            let mut stop = pin!(stop_promptly(sim, home));
            while stop.as_mut().now_or_never().is_none() {
                vase.bid(0).await.unwrap();
            }

            for lots in lots.chunks(20) {
                run_all(lots.iter().map(async |lot| _ = lot.bid(1).await.unwrap())).await;
            }
        };

        join(run_all(follow), operate).await;
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn subscriber_depends_neither_on_the_deadline_nor_on_the_progress_of_another() {
    auctions().run(0..1, async |sim| {
        let (_, vase) = vase(sim).await;
        let mut hasty = subscribe(&vase, 0).await;
        let mut idle = subscribe(&vase, 0).await;
        let mut patient = subscribe(&vase, 0).await;

        let hurry = async {
            let late = Deadline::after(ms(100)).scope(hasty.next()).await;
            assert!(
                matches!(late, Err(CommandError::Unavailable(_))),
                "{late:?}"
            );

            vase.bid(1).await.unwrap();
        };
        join(hurry, expect_bids(&mut patient, 1..=1)).await;

        expect_bids(&mut idle, 1..=1).await;

        let mut unpolled = pin!(idle.next());
        assert!(unpolled.as_mut().now_or_never().is_none());

        let bid = async {
            // Outlasts a poll.
            sleep(ms(31_000)).await;
            vase.bid(2).await.unwrap();
        };
        join(bid, expect_bids(&mut patient, 2..=2)).await;
        assert_eq!(unpolled.await, Ok(Update::Event(2)));

        expect_bids(&mut hasty, 1..=2).await;
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn first_state_includes_the_commands_that_have_replied() {
    auctions().run(0..1, async |sim| {
        let (home, vase) = vase(sim).await;
        let local = sim.node(home).await.get("vase");
        let price = Cell::new(0);

        // Commands reply while a state is on its way to the subscribers.
        sim.inject(Delay((home + 1) % 3, ms(80)));
        let bid = async {
            for next in 1..=100 {
                local.bid(next).await.unwrap();
                price.set(next);
                sleep(ms(5)).await;
            }
        };

        let subscribers = (0..100).map(async |index| {
            sleep(ms(5 * index)).await;
            let replied = price.get();
            let first = vase.subscribe().next().await;
            let is_fresh = matches!(first, Ok(Update::State(state)) if state >= replied);
            assert!(is_fresh, "expected at least {replied}, got {first:?}");
        });
        join(bid, run_all(subscribers)).await;
    });
}

#[test]
fn state_that_is_too_large_is_the_same_error_on_every_node() {
    let setup = async |cluster: Cluster| cluster.durable(|_| Banner).await.unwrap();
    simulation(3, setup).run(0..1, async |sim| {
        let mut subscribers = Vec::new();
        let banner = sim.node(0).await.get("a");
        banner.resize(5_000_000).await.unwrap();

        for node in 0..3 {
            let mut updates = sim.node(node).await.get("a").subscribe();
            let Err(CommandError::Failed(text)) = updates.next().await else {
                panic!("expected a failure on n{node}");
            };

            assert_contains(&text, &["banners/a takes 50000", "is 4000000", "split"]);
            subscribers.push(updates);
        }

        banner.resize(3_999_900).await.unwrap();
        for mut updates in subscribers {
            let first = updates.next().await;
            assert!(matches!(first, Ok(Update::State(state)) if state.len() == 3_999_900));
        }
    });
}
