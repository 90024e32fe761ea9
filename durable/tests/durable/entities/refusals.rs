//! What an entity may not do: reuse the ID of a saga, come back for an outcome, or change another
//! entity outside its commit.

use std::sync::Arc;

use greenroom::codec::Stored;
use greenroom::testkit;
use greenroom_durable::saga::{SagaDefinition, SagaName, Sagas, SagasExt as _, StepContext};
use greenroom_durable::{
    CommandError, DurableConfig, DurableEntities, EntityContext, StepError, TaskOutcome, entity,
};
use greenroom_support::logs::{Filter, Logs};
use parking_lot::Mutex;
use tokio::time::sleep;
use tracing::Level;

use super::limited_store::{Rig, SECOND};

const ORDERS: SagaName<String> = SagaName::new("orders");

struct Cart;

#[entity(name = "carts", state = u32)]
impl Cart {
    #[message]
    fn checkout(&self, order: String, ctx: &mut EntityContext<Self>) {
        ctx.start_saga(ORDERS, &order, &"tea".to_owned());
        ctx.delete();
    }

    #[message]
    fn pay_back(&self, ctx: &mut EntityContext<Self>) {
        *ctx.state_mut() = 1;
        ctx.run().refund().then().refunded();
    }

    #[task]
    async fn refund(&self) -> Result<String, StepError> {
        sleep(SECOND).await;
        Ok("receipt-7".to_owned())
    }

    #[message]
    fn refunded(&self, outcome: TaskOutcome<String>, ctx: &mut EntityContext<Self>) {
        drop(outcome);
        *ctx.state_mut() = 2;
    }

    #[message]
    fn erase(&self, ctx: &mut EntityContext<Self>) {
        ctx.delete();
    }

    #[message]
    fn get(&self, ctx: &mut EntityContext<Self>) -> u32 {
        *ctx.state()
    }

    /// Calls Bob's cart, and returns its state and the error of an attempt to change it.
    #[message]
    async fn meddle(&self, ctx: &mut EntityContext<Self>) -> (u32, String) {
        let bob = ctx.entity::<Self>("bob");
        let changed = bob.pay_back().request_id("1").await;
        let error = changed.expect_err("a handler can only read");
        (bob.get().await.expect("a read works"), error.to_string())
    }
}

fn run(scenario: impl AsyncFnOnce(&Rig, DurableEntities<Cart>)) {
    testkit::run(1, async |system| {
        let rig = Rig::start(&system, 1 << 30, DurableConfig::default()).await;
        let carts = rig.runtime.start(DurableConfig::default(), |_| Cart).await;
        scenario(&rig, carts.expect("the name is free")).await;
    });
}

#[test]
fn second_start_of_a_retained_id_is_parked_and_runs_only_under_a_new_one() {
    run(async |rig, carts| {
        let shipped = Arc::new(Mutex::new(Vec::new()));
        let log = Arc::clone(&shipped);
        let ship = move |step: StepContext<String>| {
            log.lock()
                .push((step.id().to_owned(), step.idempotency_key().to_string()));
            async { Ok(()) }
        };
        let order = SagaDefinition::builder("order").retriable("ship", [], ship);
        let orders = Sagas::open(&rig.runtime, "orders", order.build().unwrap())
            .await
            .unwrap();

        // Failed writes make the sender deliver each start more than once.
        rig.conditions.lock().failure_period = Some(2);
        for _ in 0..2 {
            carts.get("ann").checkout("ann".to_owned()).await.unwrap();
            sleep(10 * SECOND).await;
        }
        rig.conditions.lock().failure_period = None;

        let [parked] = &rig.runtime.parked(10).await.unwrap()[..] else {
            panic!("one start must be parked");
        };
        let error = rig.runtime.retry_parked(&parked.id).await.unwrap_err();
        assert!(error.to_string().contains("retry-as"), "{error}");
        assert_eq!(orders.run("ann", "tea".to_owned()).await.unwrap(), Ok(()));
        assert_eq!(shipped.lock().len(), 1);

        assert!(
            rig.runtime
                .retry_parked_as(&parked.id, "ann-2")
                .await
                .unwrap()
        );
        sleep(SECOND).await;
        assert_eq!(rig.runtime.parked(10).await.unwrap(), []);

        let shipped = shipped.lock();
        assert_eq!((&*shipped[1].0, shipped.len()), ("ann-2", 2));
        assert_ne!(shipped[0].1, shipped[1].1);
    });
}

#[test]
fn outcome_for_a_deleted_entity_can_be_read_and_discarded_but_does_not_bring_it_back() {
    run(async |rig, carts| {
        let logs = Logs::capture(Filter::AtLeast(Level::WARN));
        let cart = carts.get("ann");
        cart.pay_back().await.unwrap();
        cart.erase().await.unwrap();
        sleep(3 * SECOND).await;

        let [parked] = &rig.runtime.parked(10).await.unwrap()[..] else {
            panic!("one outcome must be parked");
        };
        let text = logs.take().concat();
        assert!(
            text.contains("holds up its erasure") && !text.contains("receipt-7"),
            "{text}"
        );

        let Some(TaskOutcome::Done(record)) = rig.runtime.parked_outcome(&parked.id).await.unwrap()
        else {
            panic!("the refund has succeeded");
        };
        assert_eq!(
            Stored::parse(&record).unwrap().decode::<String>().unwrap(),
            "receipt-7"
        );

        let retried = rig.runtime.retry_parked(&parked.id).await;
        assert!(
            matches!(retried, Err(CommandError::Failed(_))),
            "{retried:?}"
        );
        assert!(rig.runtime.discard_parked(&parked.id).await.unwrap());
        assert_eq!(rig.runtime.parked_outcome(&parked.id).await.unwrap(), None);
        assert_eq!(cart.get().await.unwrap(), 0);
    });
}

#[test]
fn call_from_a_handler_can_read_another_entity_but_not_change_it() {
    run(async |_, carts| {
        let (state, error) = carts.get("ann").meddle().await.unwrap();
        assert!(error.contains("`PayBack` has changed something"), "{error}");

        sleep(3 * SECOND).await;
        assert_eq!((state, carts.get("bob").get().await.unwrap()), (0, 0));
    });
}
