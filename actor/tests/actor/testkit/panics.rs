//! A test fails if an actor has panicked, unless it expects that.

#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

use std::panic::{AssertUnwindSafe, catch_unwind};

use greenroom::prelude::*;
use greenroom::testkit;

use crate::support::{ms, sleep};

#[derive(Debug, Clone, Copy, PartialEq)]
enum Place {
    Handler,
    BlockingHandler,
    Task,
    StopHook,
    Destructor,
    Nowhere,
}

struct Fragile(Place);

impl Fragile {
    fn check(&self, place: Place) {
        assert!(self.0 != place, "broken in {place:?}");
    }
}

#[actor]
impl Fragile {
    #[message]
    fn poke(&self, ctx: &mut Context<Self>) -> ActorResult {
        self.check(Place::Handler);
        self.check(Place::BlockingHandler);

        let place = self.0;
        ctx.spawn_task(async move { assert!(place != Place::Task, "broken in Task") })?;
        Ok(())
    }

    #[stopped]
    fn end(&mut self) {
        self.check(Place::StopHook);
    }
}

impl Drop for Fragile {
    fn drop(&mut self) {
        self.check(Place::Destructor);
    }
}

async fn poke_and_stop(system: &System, place: Place) {
    let mut spawn = system.spawn("fragile", move || Fragile(place));
    if place == Place::BlockingHandler {
        spawn = spawn.on_dedicated_thread();
    }

    let actor = spawn.await.unwrap();
    actor.poke().await.unwrap();
    sleep(ms(100)).await;
    actor.stop();
    actor.terminated().await;
}

/// Returns the message with which `test` fails, if it does.
fn failure_of(test: impl FnOnce()) -> Option<String> {
    let panic = catch_unwind(AssertUnwindSafe(test)).err()?;
    Some(*panic.downcast().expect("the test kit formats its message"))
}

#[test]
fn panic_fails_the_test_unless_it_is_expected() {
    use Place::{BlockingHandler, Destructor, Handler, StopHook, Task};

    for place in [Handler, BlockingHandler, Task, StopHook, Destructor] {
        let message = format!("broken in {place:?}");
        let run = |declare: &dyn Fn()| {
            failure_of(|| {
                testkit::run(3, async |system| {
                    declare();
                    poke_and_stop(&system, place).await;
                });
            })
        };

        let unexpected = format!("an actor panicked (seed 3): {message}");
        for failure in [run(&|| {}), run(&|| testkit::expect_panic("another"))] {
            assert!(
                failure.is_some_and(|text| text.starts_with(&unexpected)),
                "{place:?}"
            );
        }

        assert_eq!(run(&|| testkit::expect_panic(&message)), None);
        assert_eq!(run(&testkit::allow_panics), None);
    }
}

#[test]
fn expected_panic_must_occur_and_those_of_the_test_itself_do_not_count() {
    let failure = failure_of(|| {
        testkit::run(1, async |system| {
            testkit::expect_panic("broken");
            catch_unwind(|| panic!("broken test")).unwrap_err();
            poke_and_stop(&system, Place::Nowhere).await;
        });
    });

    let expected = r#"expected an actor to panic with "broken", but none did (seed 1)"#;
    assert_eq!(failure.as_deref(), Some(expected));
}

#[test]
fn panic_on_a_node_fails_the_test_of_a_cluster() {
    let failure = failure_of(|| {
        testkit::run_cluster(1, async |cluster| {
            let setup = async |system, _| poke_and_stop(&system, Place::Handler).await;
            cluster.start("node", setup).await;
        });
    });

    assert!(failure.unwrap().contains("broken in Handler"));
}
