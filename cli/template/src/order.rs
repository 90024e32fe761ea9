//! The order: a saga that reserves the items, waits for the payment and ships them.

use std::time::Duration;

use greenroom::saga::{SagaDefinition, SagaSignal, StepContext, StepError, StepGraphError};

use super::cart::Items;

/// The webhook of the payment provider, with the ID of the payment.
pub const PAID: SagaSignal<String> = SagaSignal::new("paid");

const PAY_WITHIN: Duration = Duration::from_secs(15 * 60);

pub type Step = StepContext<Items>;

/// The external service that reserves and ships the items.
///
/// A call can be repeated or arrive late, so each action must take effect once for each order. A
/// release undoes the reservation if there is one, and refuses a reservation that arrives later.
pub trait Warehouse: Clone + Send + Sync + 'static {
    fn call(&self, action: &str, step: Step) -> impl Future<Output = Result<(), StepError>> + Send;
}

pub fn definition(warehouse: impl Warehouse) -> Result<SagaDefinition<Items>, StepGraphError> {
    let call = |action: &'static str| {
        let warehouse = warehouse.clone();
        async move |step| warehouse.call(action, step).await
    };

    SagaDefinition::builder("order")
        .compensatable("reserve", [], call("reserve"), call("release"))
        .wait_for(PAID, ["reserve"], PAY_WITHIN)
        .retriable("ship", ["paid"], call("ship"))
        .build()
}
