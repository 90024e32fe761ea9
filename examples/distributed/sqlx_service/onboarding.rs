//! The workflow: an entity for each user, which grants the welcome credit.

use greenroom::durable::{StepError, Task, TaskOutcome};
use greenroom::prelude::*;
use serde::{Deserialize, Serialize};
use sqlx::PgPool;

const WELCOME_CREDIT_CENTS: i64 = 500;

#[derive(Default, Serialize, Deserialize)]
pub enum Status {
    #[default]
    New,
    Granting,
    Complete,
    /// An operator has cancelled the task, so the credit may be missing.
    InDoubt,
}

#[derive(Clone)]
pub struct Onboarding {
    pub pool: PgPool,
}

#[entity(pub, name = "onboardings", key = i64, state = Status)]
impl Onboarding {
    #[message]
    fn begin(&self, ctx: &mut EntityContext<Self>) {
        let user_id = *ctx.key();
        *ctx.state_mut() = Status::Granting;
        ctx.run().grant_credit(user_id).then().granted();
    }

    #[task]
    async fn grant_credit(&self, user_id: i64, task: Task) -> Result<(), StepError> {
        match add_credit(&self.pool, user_id, &task.idempotency_key).await {
            Ok(()) => Ok(()),
            Err(sqlx::Error::RowNotFound) => Err(StepError::confirmed_refusal("no such user")),
            Err(error) => Err(StepError::unknown(error)),
        }
    }

    #[message]
    fn granted(&self, outcome: TaskOutcome<()>, ctx: &mut EntityContext<Self>) {
        match outcome {
            TaskOutcome::Done(()) => *ctx.state_mut() = Status::Complete,
            // Overlapping transactions have no order, so `close` may have come before `begin`.
            TaskOutcome::Refused(_) => ctx.delete(),
            TaskOutcome::Unknown(_) => *ctx.state_mut() = Status::InDoubt,
        }
    }

    #[message]
    fn close(&self, ctx: &mut EntityContext<Self>) {
        ctx.delete();
    }
}

/// Adds the credit once for each `idempotency_key`, because one transaction stores both.
async fn add_credit(pool: &PgPool, user_id: i64, idempotency_key: &str) -> sqlx::Result<()> {
    let mut transaction = pool.begin().await?;

    // If another attempt has inserted the key, this waits until that has committed or rolled back.
    let inserted = sqlx::query("INSERT INTO finished_tasks VALUES ($1) ON CONFLICT DO NOTHING")
        .bind(idempotency_key)
        .execute(&mut *transaction)
        .await?;
    if inserted.rows_affected() == 0 {
        return Ok(());
    }

    sqlx::query("UPDATE users SET credit_cents = credit_cents + $2 WHERE id = $1 RETURNING id")
        .bind(user_id)
        .bind(WELCOME_CREDIT_CENTS)
        .fetch_one(&mut *transaction)
        .await?;
    transaction.commit().await
}
