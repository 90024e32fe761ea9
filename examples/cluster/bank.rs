//! A simulated payment service outside the cluster, which can be made slow or unavailable.

use std::time::Duration;

use greenroom::prelude::*;
use greenroom::saga::{IdempotencyKey, IdempotencyTable, ReceiverError};
use tokio::sync::watch;
use tokio::time::sleep;

/// The bank rejects payments above this amount.
const MAX_PAYMENT_CENTS: u64 = 19_000;

/// The fault currently injected into the bank.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum BankMode {
    #[default]
    Healthy,
    /// Replies are delayed beyond the caller's attempt timeout.
    Slow,
    /// Requests are executed but their replies are dropped, so the caller cannot know the outcome.
    Failing,
}

pub struct Bank {
    pub mode: watch::Receiver<BankMode>,
    pub idempotency: IdempotencyTable<()>,
    /// Sum of all executed payments.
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
                return Err(format!(
                    "payment exceeds the limit of {MAX_PAYMENT_CENTS} cents"
                ));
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

    /// Reports whether the payment with `key` was executed. If not, rejects any later attempt with
    /// that key.
    #[message(idempotent)]
    async fn resolve(&mut self, key: IdempotencyKey, reply: Reply<Result<(), ReceiverError>>) {
        let result = self.idempotency.resolve_or_reject(&key);
        self.respond(reply, result).await;
    }
}

impl Bank {
    async fn respond<R: Send + 'static>(&self, reply: Reply<R>, response: R) {
        let mode = *self.mode.borrow();
        match mode {
            BankMode::Healthy => reply.send(response),
            BankMode::Slow => {
                sleep(Duration::from_millis(700)).await;
                reply.send(response);
            }
            BankMode::Failing => {}
        }
    }
}
