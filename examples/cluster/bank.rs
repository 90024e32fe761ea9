//! [`Bank`]: takes payments, and has its bad days. It is outside of the cluster.

use std::time::Duration;

use greenroom::prelude::*;
use greenroom_protocols::saga::{IdempotencyKey, IdempotencyTable, ReceiverError};
use tokio::sync::watch;
use tokio::time::sleep;

/// It pays no more for one order.
const MAX_PAYMENT_CENTS: u64 = 19_000;

/// How it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum BankMode {
    #[default]
    Healthy,
    /// Each answer takes as long as nobody waits.
    Slow,
    /// It may do something or not, and who has asked is told that there is no answer.
    Failing,
}

pub struct Bank {
    pub mode: watch::Receiver<BankMode>,
    pub idempotency: IdempotencyTable<()>,
    /// How many cents it has paid.
    pub paid_cents: u64,
}

#[actor(pub, remote = "bank/payments@1")]
impl Bank {
    #[message(idempotent)]
    async fn pay(
        &mut self,
        key: IdempotencyKey,
        cents: u64,
        reply: Reply<Result<(), ReceiverError>>,
    ) {
        let pay = async {
            if cents > MAX_PAYMENT_CENTS {
                return Err("it is too much for one order".to_owned());
            }
            self.paid_cents += cents;
            Ok(())
        };
        let result = self.idempotency.execute_once(&key, pay).await;
        self.respond(reply, result).await;
    }

    #[message]
    fn total_paid(&mut self) -> u64 {
        self.paid_cents
    }

    /// Says whether something was paid. If it was not, it will never be.
    #[message(idempotent)]
    async fn resolve(&mut self, key: IdempotencyKey, reply: Reply<Result<(), ReceiverError>>) {
        let result = self.idempotency.resolve_or_reject(&key);
        self.respond(reply, result).await;
    }
}

impl Bank {
    async fn respond<R: Send + 'static>(&self, reply: Reply<R>, response: R) {
        let mode = *self.mode.borrow();
        if mode == BankMode::Slow {
            sleep(Duration::from_millis(700)).await;
        }
        if mode != BankMode::Failing {
            reply.send(response);
        }
    }
}
