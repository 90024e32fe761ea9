//! The read model: a projection that keeps the status of each entity in the table `onboardings`.

use greenroom::durable::{Change, FeedItem, Projection};
use greenroom::prelude::*;
use sqlx::PgPool;

use crate::onboarding::{Onboarding, Status};

/// After a shard has moved, a handler on its previous owner can still finish. The condition ignores
/// that late update. A deletion keeps its row and revision, so the update cannot insert it again.
const UPSERT: &str = "INSERT INTO onboardings VALUES ($1, $2, $3)
    ON CONFLICT (user_id) DO UPDATE SET revision = excluded.revision, status = excluded.status
    WHERE onboardings.revision < excluded.revision";

pub fn projection(pool: PgPool) -> Projection<Onboarding> {
    Projection::at_least_once("listing", move |item| update(pool, item))
}

async fn update(pool: PgPool, item: FeedItem<Onboarding>) -> ActorResult {
    let status = match item.change {
        Change::State(Status::New) => Some("new"),
        Change::State(Status::Granting) => Some("granting"),
        Change::State(Status::Complete) => Some("complete"),
        Change::State(Status::InDoubt) => Some("in_doubt"),
        Change::Deleted => None,
    };

    sqlx::query(UPSERT)
        .bind(item.key)
        .bind(i64::try_from(item.number)?)
        .bind(status)
        .execute(&pool)
        .await?;
    Ok(())
}
