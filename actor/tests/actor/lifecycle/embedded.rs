//! A system inside a library, which has a runtime handle but cannot await anything.

use greenroom::prelude::*;
use greenroom_support::wait::wait_until;
use tokio::runtime::{Builder, Handle};

use crate::support::*;

#[test]
fn actors_run_on_the_given_runtime_whichever_spawns_them() {
    let given = Builder::new_multi_thread()
        .worker_threads(1)
        .thread_name("given")
        .enable_time()
        .build()
        .unwrap();
    let system = System::builder("library")
        .runtime(given.handle().clone())
        .build();
    let harness = Harness::default();

    let other = Builder::new_current_thread().enable_time().build().unwrap();
    let inside = other.block_on(harness.spawn(&system, &spec("inside")));
    drop(other);
    let outside = system.spawn("outside", harness.factory(&spec("outside")));

    for actor in [inside, outside.start().unwrap()] {
        let log = harness.clone();
        let log_thread = exec_sync(move |_| {
            log.log(std::thread::current().name().unwrap_or_default());
            Ok(())
        });
        actor.try_tell(log_thread).unwrap();
    }

    system.stop();
    given.block_on(system.shutdown()).unwrap();
    assert_eq!(harness.count("given"), 2);
}

struct Client {
    system: System,
    actor: ActorRef<Command>,
    stop: fn(&Self),
}

impl Drop for Client {
    fn drop(&mut self) {
        (self.stop)(self);
    }
}

#[tokio::test]
async fn client_that_stops_in_drop_finishes_its_work_and_leaves_no_task() {
    let stops: [fn(&Client); 2] = [|client| client.system.stop(), |client| client.actor.stop()];
    for stop in stops {
        let harness = Harness::default();
        let system = System::new("library");
        let actor = system
            .spawn("a", harness.factory(&spec("a")))
            .start()
            .unwrap();
        actor.try_tell(Command::Log(1)).unwrap();
        drop(Client {
            system,
            actor,
            stop,
        });

        wait_until(|| Handle::current().metrics().num_alive_tasks() == 0).await;
        assert_eq!(harness.take_matching(&["a 1", "ended"]), ["a 1", "a ended"]);
    }
}
