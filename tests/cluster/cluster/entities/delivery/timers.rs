//! The timers of durable entities: limits and faults.

use greenroom::durable::CommandError;
use greenroom::testkit::ClusterFault::Crash;

use super::{MINUTE, begin, book, book_when, ms, parked, peers, quick};

#[test]
fn timers_survive_a_crash_and_fire_once() {
    peers(1, quick()).run(0..1, async |sim| {
        let node = begin(sim).await;
        let now = node.now();
        node.set(1, &["before"], now).await.unwrap();
        node.set(1, &["after", "cancelled"], now + 10 * MINUTE)
            .await
            .unwrap();
        assert!(node.cancel(1, "cancelled").await);

        book_when(sim, 1, |book| book.ticks.len() == 1).await;
        node.set(1, &["during"], node.now() + ms(300))
            .await
            .unwrap();
        drop(node);
        sim.inject_for(Crash(0), ms(500)).await;
        sim.settle().await;
        sim.fast_forward(11 * MINUTE).await;
        sim.settle().await;

        let book = book_when(sim, 1, |book| book.ticks.len() >= 3).await;
        assert_eq!(book.tick_names(), ["before", "during", "after"]);
    });
}

#[test]
fn failing_timer_is_parked_and_holds_up_no_other() {
    peers(1, quick()).run(0..1, async |sim| {
        let node = begin(sim).await;
        node.set(1, &["poison", "beside"], node.now())
            .await
            .unwrap();

        let timer = parked(sim, 1).await.remove(0);
        assert_eq!(timer.timer.as_deref(), Some("poison"));
        assert!(timer.error.contains("the timer is poison"), "{timer:?}");

        node.set(1, &["after"], node.now()).await.unwrap();
        let book = book_when(sim, 1, |book| book.ticks.len() >= 2).await;
        assert_eq!(book.tick_names(), ["beside", "after"]);
        assert!(node.runtime.discard_parked(&timer.id).await.unwrap());
        assert!(!node.cancel(1, "poison").await, "it is still set");

        node.set(1, &["poison"], node.now()).await.unwrap();
        parked(sim, 1).await;
        assert!(node.cancel(1, "poison").await);
        assert!(node.runtime.parked(100).await.unwrap().is_empty());
    });
}

#[test]
fn command_that_exceeds_max_timers_fails_as_a_whole() {
    let config = quick().max_timers(2);
    peers(1, config).run(0..1, async |sim| {
        let node = begin(sim).await;
        let at = node.now() + 60 * MINUTE;
        node.set(1, &["a"], at).await.unwrap();

        let error = node.set(1, &["b", "c"], at).await.unwrap_err();
        let names_it =
            matches!(&error, CommandError::Failed(reason) if reason.contains("max_timers"));
        assert!(names_it, "{error}");
        assert_eq!(book(sim, 1).await.armed, 1);
        assert!(!node.cancel(1, "b").await);

        // Neither a replaced nor a cancelled timer counts.
        node.set(1, &["a", "b"], at).await.unwrap();
        assert!(node.cancel(1, "a").await);

        node.set(1, &["c"], at).await.unwrap();
    });
}
