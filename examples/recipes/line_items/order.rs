//! [`Order`]: an entity that reserves all of its lines, or none.

use std::mem;

use greenroom::durable::{StepError, Task, TaskOutcome};
use greenroom::prelude::*;
use serde::{Deserialize, Serialize};

use super::Supplier;

#[derive(Default, Clone, Serialize, Deserialize)]
pub struct Lines {
    pub is_placed: bool,
    /// The number of lines that have been neither reserved nor refused yet.
    pub open: usize,
    /// The reservations that the order holds.
    pub reservations: Vec<String>,
    /// Whether the supplier has refused any line.
    pub is_refused: bool,
}

pub struct Order {
    pub supplier: Supplier,
}

#[entity(pub, name = "orders", key = usize, state = Lines)]
impl Order {
    /// Starts a task for each line. A repeated call has no effect, so the caller can retry it.
    #[message]
    pub fn place(&self, quantities: Vec<u32>, ctx: &mut EntityContext<Self>) {
        let lines = ctx.state_mut();
        if lines.is_placed {
            return;
        }

        lines.is_placed = true;
        lines.open = quantities.len();

        for (line, quantity) in quantities.into_iter().enumerate() {
            ctx.run_named(line).reserve(quantity).then().reserved();
        }
    }

    /// Returns the ID of the reservation, which is the idempotency key.
    #[task(max_concurrent = 4)]
    async fn reserve(&self, quantity: u32, task: Task) -> Result<String, StepError> {
        self.supplier.reserve(quantity, task.idempotency_key).await
    }

    #[message]
    fn reserved(&self, outcome: TaskOutcome<String>, ctx: &mut EntityContext<Self>) {
        let key = ctx.task().map(|task| task.idempotency_key.clone());
        let lines = ctx.state_mut();
        lines.open -= 1;
        match outcome {
            TaskOutcome::Done(reservation) => lines.reservations.push(reservation),
            TaskOutcome::Refused(_) => lines.is_refused = true,
            // The supplier may hold the line, so it is released with the others.
            TaskOutcome::Unknown(_) => {
                lines.reservations.extend(key);
                lines.is_refused = true;
            }
        }

        // This also releases a reservation that arrives after the refusal.
        if lines.is_refused {
            for reservation in mem::take(&mut lines.reservations) {
                ctx.run().release(reservation);
            }
        }
    }

    #[task]
    async fn release(&self, reservation: String) -> Result<(), StepError> {
        self.supplier.release(reservation).await
    }

    #[message]
    fn lines(&self, ctx: &mut EntityContext<Self>) -> Lines {
        ctx.state().clone()
    }
}
