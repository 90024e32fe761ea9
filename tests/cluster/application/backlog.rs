//! Sagas that queue for one entity for longer than a call may take, under faults.

use std::error::Error;
use std::time::Duration;

use futures::future::{join, join_all};
use greenroom::prelude::*;
use greenroom::saga::{SagaDefinition, Sagas};
use greenroom::testkit::Simulation;
use tokio::time::sleep;

use crate::SECOND;

const BOOKINGS: u32 = 40;

/// All bookings together take a minute, in which a step could time out ten times.
const WORK: Duration = Duration::from_millis(1_500);

struct Show;

#[entity(name = "shows", key = u32, state = Vec<u32>)]
impl Show {
    #[message]
    async fn reserve(&self, booking: u32, ctx: &mut EntityContext<Self>) {
        sleep(WORK).await;
        ctx.state_mut().push(booking);
    }

    #[message]
    fn release(&self, booking: u32, ctx: &mut EntityContext<Self>) {
        ctx.state_mut().retain(|other| *other != booking);
    }

    #[message]
    fn sold(&self, ctx: &mut EntityContext<Self>) -> Vec<u32> {
        ctx.state().clone()
    }
}

async fn setup(cluster: Cluster) -> Result<(DurableEntities<Show>, Sagas<u32>), Box<dyn Error>> {
    let shows = cluster.durable(|_| Show).await?;
    let booking = SagaDefinition::builder("booking").compensatable_on(
        "reserve",
        [],
        &shows,
        |_| 0,
        |show, step| show.reserve(*step.input()),
        |show, step| show.release(*step.input()),
    );

    let bookings = cluster.sagas("bookings", booking.build()?).await?;
    Ok((shows, bookings))
}

#[test]
fn backlog_compensates_no_saga_under_all_faults() {
    Simulation::new(3, setup)
        .repeat_every(0)
        .run(0..1, async |sim| {
            let book = async |booking: u32| {
                sim.retry(async |(_, bookings)| bookings.start(booking.to_string(), booking).await)
                    .await;
            };
            join(
                sim.inject_random_faults(6 * SECOND),
                join_all((0..BOOKINGS).map(book)),
            )
            .await;
            sleep(BOOKINGS * WORK).await;
            sim.settle().await;

            let mut sold = sim
                .retry(async |(shows, _)| shows.get(&0).sold().await)
                .await;
            sold.sort_unstable();
            assert_eq!(sold, Vec::from_iter(0..BOOKINGS));
        });
}
