//! The shopping cart of Akka's guide, as a user would write and test it.

use std::collections::BTreeMap;
use std::time::Duration;

use greenroom::cluster::ClusterError;
use greenroom::durable::Schedule;
use greenroom::prelude::*;
use greenroom::testkit::ClusterFault::Crash;
use greenroom::testkit::Simulation;
use serde::{Deserialize, Serialize};

const ABANDON_AFTER: Duration = Duration::from_hours(1);

#[derive(Debug, Default, Clone, PartialEq, Serialize, Deserialize)]
struct Summary {
    items: BTreeMap<String, u32>,
    is_checked_out: bool,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Event {
    Added { item: String, quantity: u32 },
    CheckedOut,
    Abandoned,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Rejected {
    CheckedOut,
    Empty,
}

type Answer = Result<Summary, Rejected>;

struct Cart;

#[entity(name = "carts", state = Summary, event = Event)]
impl Cart {
    fn apply(cart: &mut Summary, event: &Event) {
        match event {
            Event::Added { item, quantity } => {
                *cart.items.entry(item.clone()).or_default() += quantity;
            }
            Event::CheckedOut => cart.is_checked_out = true,
            Event::Abandoned => cart.items.clear(),
        }
    }

    #[message]
    fn add(&self, item: String, quantity: u32, ctx: &mut EntityContext<Self>) -> Answer {
        if ctx.state().is_checked_out {
            return Err(Rejected::CheckedOut);
        }
        ctx.send::<Popularity>(&item).record(quantity);
        let later = Schedule::after(ABANDON_AFTER);
        ctx.set_timer("idle", later).abandon();
        Ok(ctx.persist(Event::Added { item, quantity }).clone())
    }

    #[message]
    fn check_out(&self, ctx: &mut EntityContext<Self>) -> Answer {
        match ctx.state() {
            cart if cart.is_checked_out => return Err(Rejected::CheckedOut),
            cart if cart.items.is_empty() => return Err(Rejected::Empty),
            _ => {}
        }
        ctx.cancel_timer("idle");
        Ok(ctx.persist(Event::CheckedOut).clone())
    }

    #[message]
    fn abandon(&self, ctx: &mut EntityContext<Self>) {
        ctx.persist(Event::Abandoned);
    }

    #[message]
    fn summary(&self, ctx: &mut EntityContext<Self>) -> Summary {
        ctx.state().clone()
    }
}

/// How many of an item were put into carts.
struct Popularity;

#[entity(name = "popularity", state = u32, derive(Debug, PartialEq))]
impl Popularity {
    #[message]
    fn record(&self, quantity: u32, ctx: &mut EntityContext<Self>) {
        *ctx.state_mut() += quantity;
    }

    #[message]
    fn total(&self, ctx: &mut EntityContext<Self>) -> u32 {
        *ctx.state()
    }
}

struct Shop {
    carts: DurableEntities<Cart>,
    popularity: DurableEntities<Popularity>,
}

async fn start(cluster: Cluster) -> Result<Shop, ClusterError> {
    Ok(Shop {
        carts: cluster.durable::<Cart>(|_| Cart).await?,
        popularity: cluster.durable::<Popularity>(|_| Popularity).await?,
    })
}

#[test]
fn cart_is_checked_out_only_with_items_and_then_stays_unchanged() {
    let mut ctx = EntityContext::<Cart>::for_test("ann");
    assert_eq!(Cart.check_out(&mut ctx), Err(Rejected::Empty));
    Cart.add("tea".to_owned(), 2, &mut ctx).unwrap();
    Cart.check_out(&mut ctx).unwrap();
    let late = Cart.add("jam".to_owned(), 1, &mut ctx);
    assert_eq!(late, Err(Rejected::CheckedOut));

    let message = ("tea".to_owned(), PopularityCommand::Record { quantity: 2 });
    assert_eq!(ctx.take_messages::<Popularity>(), [message]);
    assert!(!ctx.has_timer("idle"));
}

#[test]
fn repeated_request_adds_once_and_only_an_open_cart_is_abandoned() {
    let nodes = Simulation::new(3, start).repeat_every(0);
    nodes.run(0..1, async |sim| {
        for node in 0..3 {
            for customer in ["ann", "bob"] {
                let add = async |shop: &Shop| {
                    let call = shop.carts.get(customer).add("tea".to_owned(), 2);
                    call.request_id("first click").await
                };
                assert_eq!(sim.retry(add).await.unwrap().items["tea"], 2);
            }
            sim.inject_for(Crash(node), Duration::from_secs(1)).await;
            sim.settle().await;
        }
        let check_out = async |shop: &Shop| {
            let call = shop.carts.get("ann").check_out();
            call.request_id("second click").await
        };
        let bought = sim.retry(check_out).await.unwrap();

        sim.fast_forward(ABANDON_AFTER).await;
        sim.settle().await;
        let shop = sim.node(0).await;
        assert_eq!(shop.carts.get("ann").summary().await, Ok(bought));
        let abandoned = shop.carts.get("bob").summary().await;
        assert_eq!(abandoned, Ok(Summary::default()));
        assert_eq!(shop.popularity.get("tea").total().await, Ok(4));
    });
}
