//! A release that lacks a type or a handler with stored work is not ready, unless it has a remedy.

use futures::future::join;
use greenroom::cluster::Retired;
use greenroom::durable::{Schedule, TaskOutcome};
use greenroom::prelude::*;
use greenroom::saga::{SagaDefinition, SagaName, StepError};
use greenroom::testkit::ClusterFault;
use greenroom::unstable::cluster::ClusterExt;
use tokio::time::sleep;

use super::rollout::{HOUR, SECOND, Sim, assert_stranded, begin, simulation};
use first::{Cart, CartCalls as _};

const ORDERS: SagaName<()> = SagaName::new("orders");

macro_rules! release {
    ($id:ident, $name:literal, $expire:ident $a:tt, $charge:ident $b:tt, $ended:ident $c:tt) => {
        mod $id {
            use super::*;

            pub(super) struct Cart;

            #[entity(pub(super), name = $name, state = u32)]
            impl Cart {
                #[message]
                fn open(&self, ctx: &mut EntityContext<Self>) {
                    *ctx.state_mut() = 100;
                    CartCalls::$expire(ctx.set_timer("expiry", Schedule::after(HOUR)), false);
                }

                #[message]
                fn buy(&self, ctx: &mut EntityContext<Self>) {
                    ctx.run_named("payment").$charge().then().$ended();
                    ctx.start_saga(ORDERS, ctx.key(), &()).then().$ended();
                }

                #[message $a]
                fn $expire(&self, fails: bool, ctx: &mut EntityContext<Self>) -> Result<(), ()> {
                    *ctx.state_mut() += 1;
                    if fails { Err(()) } else { Ok(()) }
                }

                #[task $b]
                async fn $charge(&self, task: greenroom::durable::Task) -> Result<(), StepError> {
                    let (error, delay) = ("busy".to_owned(), HOUR);
                    (task.attempt > 1).then_some(()).ok_or(StepError::RetryAfter { error, delay })
                }

                #[message $c]
                fn $ended(&self, outcome: TaskOutcome<()>, ctx: &mut EntityContext<Self>) {
                    *ctx.state_mut() += 10 * u32::from(outcome == TaskOutcome::Done(()));
                }

                #[message]
                fn total(&self, ctx: &mut EntityContext<Self>) -> u32 {
                    *ctx.state()
                }
            }

            pub(super) async fn setup(cluster: Cluster) -> ActorResult {
                start_others(&cluster, "orders").await?;
                cluster.durable(|_| Cart).await?;
                Ok(())
            }
        }
    };
}

release!(first, "carts", expire(), charge(), on_end());
release!(renamed_type, "baskets", expire(), charge(), on_end());
release!(renamed_methods, "carts", lapse(), bill(), finish());
release!(
    marked,
    "carts",
    lapse(stored_as = "expire"),
    bill(max_attempts = 9, stored_as = "charge"),
    finish(stored_as = "on_end")
);

struct Clerk;

#[entity(name = "clerks", state = ())]
impl Clerk {
    #[message]
    fn send_failing(&self, ctx: &mut EntityContext<Self>) {
        ctx.send::<Cart>("zoe").expire(true);
    }
}

async fn start_others(cluster: &Cluster, sagas: &str) -> ActorResult {
    let order = SagaDefinition::<()>::builder("order").sleep("rest", [], HOUR);
    cluster.sagas(sagas, order.build()?).await?;
    let config = greenroom::durable::DurableConfig::default().max_attempts(1);
    cluster.durable_with(config, |_| Clerk).await?;
    Ok(())
}

async fn carts(sim: &Sim) -> DurableEntities<Cart> {
    let carts = sim.cluster(0).await.durable_client().await;
    carts.expect("the store is open")
}

/// Gives two carts a timer, a task and a saga, which all take an hour.
async fn fill(sim: &Sim) -> ActorResult {
    for key in ["ann", "bob"] {
        carts(sim).await.get(key).open().await?;
        carts(sim).await.get(key).buy().await?;
    }

    sleep(SECOND).await;
    Ok(())
}

async fn assert_work_is_done_once(sim: &Sim) {
    sim.fast_forward(3 * HOUR).await;
    sim.settle().await;
    sleep(SECOND).await;

    for key in ["ann", "bob"] {
        assert_eq!(carts(sim).await.get(key).total().await, Ok(121));
    }
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn renamed_methods_stop_the_deployment_until_they_are_marked() {
    simulation(3, first::setup).run(0..1, async |sim| {
        fill(sim).await.unwrap();
        let clerks = sim.cluster(0).await.durable_client::<Clerk>().await;
        clerks.unwrap().get("kim").send_failing().await.unwrap();
        begin(sim, renamed_methods::setup);

        let expected = [
            "1 message, 2 timers for the method `expire` of \"carts\"",
            "#[message(stored_as = \"expire\")]",
            "2 tasks for the method `charge`",
            "4 outcomes for the method `on_end`",
        ];

        let node = sim.cluster(0).await;
        for _ in 0..50 {
            assert_stranded(&node, &expected).await;
            assert_eq!(node.inspect().await.local_shards["carts"], 0);
            sleep(SECOND / 5).await;
        }

        let runtime = node.entity_runtime().await.unwrap();
        let parked = runtime.parked(1).await.unwrap();
        runtime.discard_parked(&parked[0].id).await.unwrap();
        sim.rolling_restart(marked::setup).await;
        assert_work_is_done_once(sim).await;
    });
}

#[test]
fn work_that_is_due_under_a_refused_release_waits_for_the_rollback() {
    let refused = async |cluster: Cluster| {
        start_others(&cluster, "orders").await?;
        let config = greenroom::durable::DurableConfig::default().max_attempts(1);
        cluster
            .durable_with(config, |_| renamed_methods::Cart)
            .await?;

        Ok(())
    };

    simulation(1, first::setup).run(0..1, async |sim| {
        fill(sim).await.unwrap();
        begin(sim, refused);
        assert_stranded(&sim.cluster(0).await, &["2 timers"]).await;

        sim.fast_forward(2 * HOUR).await;
        sleep(5 * SECOND).await;
        sim.rolling_restart(first::setup).await;
        assert_work_is_done_once(sim).await;
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn marked_renames_survive_faults_and_rollbacks() {
    let simulation = simulation(3, marked::setup).next_release(first::setup);
    simulation.run(0..1, async |sim| {
        fill(sim).await.unwrap();
        join(
            sim.inject_random_faults(10 * SECOND),
            sim.rolling_restart(first::setup),
        )
        .await;
        assert_work_is_done_once(sim).await;
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn renamed_or_dropped_types_and_sagas_are_reported_until_they_are_retired() {
    const CARTS: &str = "2 entities, 4 outcomes, 2 tasks, 2 timers of \"carts\"";
    const SAGAS: &str = "2 unfinished sagas of \"orders\"";

    simulation(1, first::setup).run(0..1, async |sim| {
        fill(sim).await.unwrap();
        begin(sim, renamed_type::setup);
        assert_stranded(
            &sim.cluster(0).await,
            &[CARTS, "Retired::Entities(\"carts\")"],
        )
        .await;

        begin(sim, async |cluster| {
            start_others(&cluster, "purchases").await
        });
        assert_stranded(
            &sim.cluster(0).await,
            &[SAGAS, "Retired::Sagas(\"orders\")"],
        )
        .await;

        begin(sim, async |_| Ok(()));
        assert_stranded(&sim.cluster(0).await, &[CARTS, SAGAS]).await;

        let without_types = async |cluster: Cluster| {
            cluster.retire(Retired::Entities("carts"));
            cluster.retire(Retired::Sagas("orders"));
            ActorResult::Ok(())
        };
        sim.rolling_restart(without_types).await;

        let without_methods = async |cluster: Cluster| {
            for name in ["expire", "charge", "on_end"] {
                let entity_type = "carts";
                cluster.retire(Retired::Handler { entity_type, name });
            }
            renamed_methods::setup(cluster).await
        };
        sim.rolling_restart(without_methods).await;
        sim.rolling_restart(first::setup).await;
        assert_work_is_done_once(sim).await;

        // Nothing needs the methods any more.
        sim.rolling_restart(renamed_methods::setup).await;
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn work_that_old_nodes_add_during_a_deployment_stays_with_them_and_stops_it() {
    simulation(3, first::setup)
        .next_release(renamed_methods::setup)
        .run(0..1, async |sim| {
            sim.inject(ClusterFault::Upgrade([0].into()));
            sleep(15 * SECOND).await;
            let node = sim.cluster(0).await;
            assert_eq!(node.readiness().await, Ok(()));
            assert_ne!(node.inspect().await.local_shards["carts"], 0);

            for key in 0..10 {
                carts(sim).await.get(&key.to_string()).open().await.unwrap();
            }

            sleep(10 * SECOND).await;
            assert_eq!(node.inspect().await.local_shards["carts"], 0);
            assert_eq!(node.readiness().await, Ok(()));

            sim.inject(ClusterFault::Upgrade([1].into()));
            assert_stranded(&sim.cluster(1).await, &["for the method `expire`"]).await;

            // This replaces the timers of the new release, which would stop the rollback.
            for key in 0..10 {
                carts(sim).await.get(&key.to_string()).open().await.unwrap();
            }
        });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn nodes_with_some_of_the_types_restart_in_any_order_and_hand_them_over() {
    async fn only_on(host: &str, cluster: Cluster) -> ActorResult {
        match cluster.node().name() == host {
            true => first::setup(cluster).await,
            false => start_others(&cluster, "orders").await,
        }
    }

    simulation(3, async |cluster| only_on("n2", cluster).await).run(0..1, async |sim| {
        fill(sim).await.unwrap();
        (0..3).for_each(|node| sim.inject(ClusterFault::Crash(node)));
        (0..2).for_each(|node| sim.heal(&ClusterFault::Crash(node)));

        while sim.cluster(0).await.readiness().await.is_err() {
            sleep(SECOND).await;
        }

        sim.heal(&ClusterFault::Crash(2));
        let moved = async |cluster: Cluster| {
            if cluster.node().name() == "n2" {
                cluster.retire(Retired::Entities("carts"));
            }
            only_on("n0", cluster).await
        };
        sim.rolling_restart(moved).await;
        assert_work_is_done_once(sim).await;
    });
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn node_with_a_new_name_must_have_the_types_of_the_one_that_it_replaces() {
    // The catalog has no record of a node that has never started a type.
    let setup = async |cluster: Cluster| match cluster.node().name() {
        "n1" => Ok(()),
        _ => first::setup(cluster).await,
    };

    simulation(3, setup)
        .next_release(renamed_type::setup)
        .run(0..1, async |sim| {
            carts(sim).await.get("ann").open().await.unwrap();
            sim.inject(ClusterFault::Upgrade([1].into()));
            assert_stranded(&sim.cluster(1).await, &["1 entity, 1 timer of \"carts\""]).await;
        });
}

async fn drop_the_carts(sim: &Sim) {
    assert_eq!(carts(sim).await.get("ann").open().await, Ok(()));
    sim.rolling_restart(renamed_type::setup).await;
}

#[test]
#[should_panic(expected = "is not ready:\n  this release would strand 1 entity, 1 timer")]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn simulation_explains_a_deployment_that_stops() {
    simulation(1, first::setup)
        .settle_timeout(10 * SECOND)
        .run(0..1, drop_the_carts);
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn operator_can_override_the_check() {
    simulation(3, first::setup)
        .configure(|_, builder| builder.toml("health.allow_stranded = true"))
        .run(0..1, async |sim| {
            carts(sim).await.get("ann").open().await.unwrap();
            begin(sim, renamed_type::setup);
            sleep(15 * SECOND).await;

            let node = sim.cluster(0).await;
            assert_eq!(node.readiness().await, Ok(()));
            assert_ne!(node.inspect().await.local_shards["clerks"], 0);
        });
}
