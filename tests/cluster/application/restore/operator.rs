//! An operator who follows the runbook in `docs/cluster/backup.md`.
//!
//! Each call here is what one command of `greenroom` does. Besides those, the operator reads only
//! the records of the provider and of the branches.

use std::collections::BTreeSet;

use greenroom::cluster::backup::Store;
use greenroom::durable::ProjectionAction;
use greenroom::prelude::*;
use greenroom::saga::SagaOutcome;
use greenroom::two_phase::{Decision, InDoubt};
use tokio::time::sleep;

use super::Sim;
use super::shop::{Branch, Outside, PROJECTION, Shop};
use crate::SECOND;

pub(super) struct Operator<'a> {
    pub(super) sim: &'a Sim,
    pub(super) outside: &'a Outside,
}

impl Operator<'_> {
    pub(super) async fn back_up(&self) -> Vec<u8> {
        let save = async |shop: &Shop| {
            let mut bytes = Vec::new();
            shop.cluster.backup(Store::Replicated, &mut bytes).await?;
            Ok::<_, Failure>(bytes)
        };
        self.sim.retry(save).await
    }

    pub(super) async fn resume_tasks(&self) {
        let resume = async |shop: &Shop| shop.cluster.resume_tasks().await;
        self.sim.retry(resume).await;
    }

    /// Returns the orders that are in doubt.
    pub(super) async fn orders_in_doubt(&self) -> BTreeSet<String> {
        let list = async |shop: &Shop| {
            let mut sagas = shop.orders.in_flight().await?;
            sagas.extend(shop.orders.waiting("", usize::MAX).await?);
            Ok::<_, Failure>(sagas)
        };

        let sagas = self.sim.retry(list).await.into_iter();
        let in_doubt = sagas.filter(|saga| saga.is_in_doubt);
        in_doubt.map(|saga| saga.id).collect()
    }

    /// Finishes the orders that the provider has shipped, and lets the others take their course.
    pub(super) async fn decide_orders(&self) {
        for id in self.orders_in_doubt().await {
            let order: u32 = id.parse().expect("the ID of an order is its number");
            let provider = &self.outside.provider;
            let is_shipped = provider.inspect(|records| records.shipped.contains(&order));

            let decide = async |shop: &Shop| match is_shipped {
                true => shop.orders.force_finish(&id, SagaOutcome::Completed).await,
                false => shop.orders.clear_doubt(&id).await,
            };
            self.sim.retry(decide).await;
        }
    }

    /// Commits the transfers that one branch has booked, and aborts the others.
    pub(super) async fn decide_transfers(&self) {
        // The coordinator and the participants decide most of them.
        sleep(20 * SECOND).await;

        for node in [1, 2] {
            for transaction in self.transfers_in_doubt(node).await {
                let mut booked = self.bookings(1).await;
                booked.extend(self.bookings(2).await);

                let decision = match transaction.locks.iter().any(|row| booked.contains(row)) {
                    true => Decision::Commit,
                    false => Decision::Abort,
                };
                let resolve = async |branch: &Branch| {
                    let id = transaction.id.clone();
                    let resolved = branch.participant.resolve_heuristically(id, decision);
                    resolved.await.ok()
                };
                self.at_branch(node, resolve).await;
            }
        }
    }

    pub(super) async fn transfers_in_doubt(&self, node: usize) -> Vec<InDoubt> {
        let list = async |branch: &Branch| branch.participant.in_doubt().await.ok();
        self.at_branch(node, list).await
    }

    pub(super) async fn bookings(&self, node: usize) -> BTreeSet<String> {
        let list = async |branch: &Branch| {
            // The table has its rows once the participant has recovered it.
            branch.participant.in_doubt().await.ok()?;
            Some(branch.table.rows().await.into_keys().collect())
        };
        self.at_branch(node, list).await
    }

    pub(super) async fn rebuild_statements(&self) {
        let rebuild = async |shop: &Shop| -> ActorResult {
            let projection = shop.wallets.projection(PROJECTION);
            projection.control(ProjectionAction::Pause).await?;

            let database = &self.outside.database;
            database.call(|tables| tables.statements.clear()).await?;
            Ok(projection.control(ProjectionAction::Rebuild).await?)
        };
        self.sim.retry(rebuild).await;
    }

    /// Repeats `request` on the branch of `node` until it returns something.
    async fn at_branch<R>(&self, node: usize, request: impl AsyncFn(&Branch) -> Option<R>) -> R {
        let request = async |shop: &Shop| request(shop.branch.as_ref()?).await;
        loop {
            if let Some(Some(response)) = self.sim.call(node, &request).await {
                return response;
            }
            sleep(SECOND / 10).await;
        }
    }
}
