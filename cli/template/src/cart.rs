//! The shopping cart: one durable entity for each cart ID.

use std::collections::BTreeMap;
use std::time::Duration;

use greenroom::durable::{Schedule, StepError, TaskOutcome};
use greenroom::prelude::*;
use greenroom::saga::{SagaName, SagaOutcome};
use serde::{Deserialize, Serialize};

pub const ORDERS: SagaName<Items> = SagaName::new("orders");

const ABANDON_AFTER: Duration = Duration::from_secs(60 * 60);

/// The quantity of each item.
pub type Items = BTreeMap<String, u32>;

#[derive(Debug, Default, Clone, Serialize, Deserialize)]
pub struct Summary {
    pub items: Items,
    pub checked_out: bool,
    pub abandoned: bool,
    pub reminded: bool,
    pub order: Option<SagaOutcome>,
}

#[derive(Serialize, Deserialize)]
pub enum Event {
    Added { item: String, quantity: u32 },
    CheckedOut,
    Abandoned,
    Reminded,
    OrderFinished(SagaOutcome),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub enum Rejected {
    CheckedOut,
    Empty,
}

pub type Answer = Result<Summary, Rejected>;

pub struct Cart;

#[entity(pub, name = "carts", state = Summary, event = Event)]
impl Cart {
    fn apply(cart: &mut Summary, event: &Event) {
        match event {
            Event::Added { item, quantity } => {
                let total = cart.items.entry(item.clone()).or_default();
                *total = total.saturating_add(*quantity);
                cart.abandoned = false;
            }
            Event::CheckedOut => cart.checked_out = true,
            Event::Abandoned => cart.abandoned = true,
            Event::Reminded => cart.reminded = true,
            Event::OrderFinished(outcome) => cart.order = Some(*outcome),
        }
    }

    #[message]
    fn add(&self, item: String, quantity: u32, ctx: &mut EntityContext<Self>) -> Answer {
        if ctx.state().checked_out {
            return Err(Rejected::CheckedOut);
        }

        let later = Schedule::after(ABANDON_AFTER);
        ctx.set_timer("abandon", later).abandon();

        let cart = ctx.persist(Event::Added { item, quantity });
        Ok(cart.clone())
    }

    /// Stores the event, cancels the timer and starts the order, in one atomic commit.
    #[message]
    fn checkout(&self, ctx: &mut EntityContext<Self>) -> Answer {
        if ctx.state().items.is_empty() {
            return Err(Rejected::Empty);
        }

        // A repeated checkout changes nothing, so a client can retry it.
        if !ctx.state().checked_out {
            ctx.persist(Event::CheckedOut);
            ctx.cancel_timer("abandon");
            let order = ctx.start_saga(ORDERS, ctx.key(), &ctx.state().items);
            order.then().order_finished();
        }

        Ok(ctx.state().clone())
    }

    /// Keeps the outcome, because a finished saga is forgotten after 24 hours.
    #[message]
    fn order_finished(&self, result: TaskOutcome<()>, ctx: &mut EntityContext<Self>) {
        let outcome = match result {
            TaskOutcome::Done(()) => SagaOutcome::Completed,
            TaskOutcome::Refused(_) => SagaOutcome::Compensated,
            TaskOutcome::Unknown(error) => {
                let error = error.to_string();
                tracing::error!(cart = ctx.key(), error, "the order may have been shipped");
                return;
            }
        };
        ctx.persist(Event::OrderFinished(outcome));
    }

    #[message]
    fn summary(&self, ctx: &mut EntityContext<Self>) -> Summary {
        ctx.state().clone()
    }

    #[message]
    fn abandon(&self, ctx: &mut EntityContext<Self>) {
        ctx.persist(Event::Abandoned);
        if !ctx.state().reminded {
            ctx.run().remind(ctx.key().clone()).then().reminded();
        }
    }

    /// A mail server cannot recognize a repeat, so this makes at most one attempt.
    #[task(max_attempts = 1)]
    async fn remind(&self, cart: String) -> Result<(), StepError> {
        // Call your mail service here, with a client that is a field of `Cart`.
        tracing::info!(cart, "stand-in mail: you have left items in your cart");
        Ok(())
    }

    #[message]
    fn reminded(&self, outcome: TaskOutcome<()>, ctx: &mut EntityContext<Self>) {
        match outcome {
            // A mail that may have been sent is not sent again.
            TaskOutcome::Done(()) | TaskOutcome::Unknown(_) => _ = ctx.persist(Event::Reminded),
            TaskOutcome::Refused(_) => {}
        }
    }
}

#[test]
fn checkout_starts_one_order_and_closes_the_cart() {
    let ctx = &mut EntityContext::<Cart>::for_test("ann");
    assert_eq!(Cart.checkout(ctx).unwrap_err(), Rejected::Empty);

    Cart.add("tea".into(), 2, ctx).unwrap();
    Cart.checkout(ctx).unwrap();
    Cart.checkout(ctx).unwrap();

    let order = ("ann".to_owned(), Items::from([("tea".to_owned(), 2)]));
    assert_eq!(ctx.take_sagas(ORDERS), [order]);
    assert!(!ctx.has_timer("abandon"));

    let late = Cart.add("tea".into(), 1, ctx);
    assert_eq!(late.unwrap_err(), Rejected::CheckedOut);
}
