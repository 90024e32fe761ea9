//! A pool as an ordinary reference, under every routing.

use futures::future::try_join_all;
use greenroom::prelude::*;
use greenroom::testkit::{self, Probe};
use greenroom::{ServiceKey, SlowSubscriber};

use super::{Job, JobLog};
use crate::support::{ms, secs, sleep};

fn routings() -> [Routing<Job>; 5] {
    [
        Routing::shared_queue(),
        Routing::round_robin(),
        Routing::random(),
        Routing::least_loaded(),
        Routing::by_key(Job::key),
    ]
}

#[test]
fn pool_is_registered_subscribed_watched_and_stopped_like_an_actor() {
    const WORKERS: ServiceKey<Job> = ServiceKey::new("workers");

    for routing in routings() {
        testkit::run(1, async |system| {
            let job_log = JobLog::default();
            let pool = system.pool("pool", 3, job_log.factory()).routing(routing);
            let pool = pool.await.unwrap();
            let reference = pool.actor_ref();
            assert_eq!(reference, ActorRef::from(pool.clone()));
            assert_eq!(reference.path().as_str(), "/user/pool");

            let watcher = Probe::<()>::start_watching(&system, "watcher", &reference).await;
            assert!(system.receptionist().register(&WORKERS, &reference));
            let found = system.receptionist().find(&WORKERS);
            assert_eq!(found, std::slice::from_ref(&reference));

            let name = found[0].ask(|reply| Job::GetName(0, reply)).await.unwrap();
            assert!(name.starts_with("worker-"));

            let topic = system.topic::<u32>("numbers").unwrap();
            let subscriber = reference.adapt(|number| Job::Record(0, number));
            topic.subscribe(&subscriber, SlowSubscriber::Wait);
            topic.publish(7).await;

            reference.stop();
            assert!(reference.is_stopped());
            assert_eq!(watcher.expect_terminated().await.id, reference.id());
            assert_eq!(job_log.by_key()[&0], [7]);
            assert_eq!(system.receptionist().find(&WORKERS), []);

            let refused = reference.tell(Job::Work(0)).await;
            assert!(matches!(refused, Err(SendError::Stopped(_))), "{refused:?}");
        });
    }
}

#[test]
fn restart_of_a_pool_cancels_a_running_job_and_delays_no_other() {
    for routing in routings() {
        testkit::run(1, async |system| {
            let pool = system.pool("pool", 3, JobLog::default().factory());
            let pool = pool.routing(routing).await.unwrap().actor_ref();
            pool.tell(Job::Work(0)).await.unwrap();
            sleep(ms(1)).await;

            pool.restart_instance();
            for key in 0..6 {
                let name = pool.ask(|reply| Job::GetName(key, reply));
                name.timeout(ms(100)).await.unwrap();
            }
        });
    }
}

#[test]
fn senders_wait_for_a_full_pool_and_keys_keep_their_order() {
    for (routing, is_adapted) in routings()
        .into_iter()
        .flat_map(|r| [(r.clone(), false), (r, true)])
    {
        testkit::run(1, async |system| {
            let is_keyed = format!("{routing:?}").contains("by_key");
            let job_log = JobLog::default();
            let pool = system.pool("pool", 3, job_log.factory()).routing(routing);
            let pool = pool.mailbox(|mailbox| mailbox.capacity(2)).await.unwrap();
            let reference = match is_adapted {
                true => pool.actor_ref().adapt(|job| job),
                false => pool.actor_ref(),
            };

            let send = async |key| {
                for number in 0..40 {
                    reference.tell(Job::Record(key, number)).await?;

                    // Each of the four senders can overbook a mailbox by one.
                    let actors = system.inspect().actors;
                    assert!(actors.iter().all(|actor| actor.mailbox_len <= 2 + 4));
                    if (key, number) == (0, 20) {
                        pool.workers()[1].stop();
                    }
                }
                Ok::<_, SendError<Job>>(())
            };
            try_join_all((0..4).map(send)).await.unwrap();

            sleep(secs(1)).await;
            assert_eq!(job_log.count(), 4 * 40);
            assert!(!is_keyed || job_log.by_key().values().all(|numbers| numbers.is_sorted()));
        });
    }
}

#[test]
fn sender_that_gives_up_leaves_no_reservation() {
    for routing in routings() {
        testkit::run(1, async |system| {
            let pool = system.pool("pool", 1, JobLog::default().factory());
            let pool = pool.routing(routing).mailbox(|mailbox| mailbox.capacity(1));
            let reference = pool.await.unwrap().actor_ref();
            for _ in 0..2 {
                reference.tell(Job::Work(0)).await.unwrap();
            }

            let refused = reference.tell(Job::Work(0)).timeout(ms(10)).await;
            assert!(matches!(refused, Err(SendError::Timeout(_))), "{refused:?}");

            sleep(secs(3)).await;
            reference.try_tell(Job::Work(0)).unwrap();
        });
    }
}

struct Doubler;

#[actor(remote = "pools/doubler@1")]
impl Doubler {
    #[message]
    async fn double(&self, number: u32) -> u32 {
        sleep(ms(1)).await;
        2 * number
    }
}

#[test]
fn published_pool_serves_another_node_which_can_watch_it() {
    for routing in [Routing::shared_queue(), Routing::round_robin()] {
        testkit::run_cluster(1, async |cluster| {
            let server = cluster.start("server", async move |system, node| {
                let node = node.start(&system).await.unwrap();
                let pool = system.pool("pool", 4, || Doubler).routing(routing.clone());
                let pool = pool.mailbox(|mailbox| mailbox.capacity(2)).await.unwrap();
                node.publish("doubler", &pool.actor_ref());
                pool
            });
            let pool = server.await;
            let client = cluster.start("client", async |system, node| node.start(&system).await);

            let server = client.await.unwrap().connect("server").await.unwrap();
            let doubler: ActorRef<DoublerMsg> = server.lookup("doubler").await.unwrap();
            let results = try_join_all((0..100).map(|number| doubler.double(number))).await;
            assert_eq!(results.unwrap(), Vec::from_iter((0..200).step_by(2)));

            pool.stop();
            assert!(matches!(doubler.terminated().await, StopReason::Stopped));
        });
    }
}

struct Caller;

#[actor]
impl Caller {
    /// Passes the ask along `route`, from its end.
    #[message]
    async fn relay(&self, mut route: Vec<ActorRef<CallerMsg>>) -> Result<(), AskError> {
        match route.pop() {
            Some(next) => next.relay(route).await?,
            None => Ok(()),
        }
    }
}

#[test]
fn ask_cycle_through_one_of_several_workers_is_refused() {
    testkit::run(1, async |system| {
        let pool = system.pool("pool", 3, || Caller).await.unwrap().actor_ref();
        let actor = system.spawn("actor", || Caller).await.unwrap();

        let result = actor
            .relay(vec![actor.clone(), pool.clone()])
            .await
            .unwrap();
        assert!(matches!(result, Err(AskError::Cycle(_))), "{result:?}");

        // Another worker is free to answer.
        pool.relay(vec![pool.clone()]).await.unwrap().unwrap();
    });
}
