//! Duplicate node names, and restarts that must not be mistaken for duplicates.

use greenroom::remote::NodeGeneration;
use tokio::time::sleep;

use super::hosts::{Hosts, NODES, SECOND};
use crate::shop::assert_contains;

#[track_caller]
fn assert_is_duplicate(hosts: &Hosts, host: &'static str) {
    let failure = hosts.failure(host).expect("the process has failed");
    assert_contains(&failure, &["duplicate node name cal", "at cal", "at twin"]);
}

#[test]
fn duplicate_fails_and_the_original_stays_a_member() {
    for is_copy in [false, true] {
        Hosts::run(1, &NODES, async |hosts| {
            hosts.start_all().await;
            if is_copy {
                hosts.disk("twin").copy_from(&hosts.disk("cal"));
            }

            hosts.start("twin", "cal").await;
            for count in 1..=3 {
                assert_eq!(hosts.increment("cal").await, Some(count));
                sleep(SECOND).await;
            }

            assert_is_duplicate(hosts, "twin");
            hosts.world.kill("twin");
            hosts.assert_recovers(&NODES).await;
        });
    }
}

#[test]
fn frozen_process_fails_when_it_resumes_after_being_replaced() {
    Hosts::run(1, &NODES, async |hosts| {
        hosts.start_all().await;
        hosts.world.pause("cal");
        hosts.start("twin", "cal").await;
        hosts.assert_recovers(&["ann", "bea", "twin"]).await;
        hosts.world.resume("cal");
        sleep(5 * SECOND).await;
        assert_is_duplicate(hosts, "cal");

        hosts.world.kill("cal");
        hosts.assert_recovers(&["ann", "bea", "twin"]).await;
    });
}

#[test]
fn restart_on_a_new_address_is_not_a_duplicate() {
    for (is_silent, clock_lead) in [(false, 0), (true, 0), (false, 60_000), (true, 60_000)] {
        Hosts::run(1, &NODES, async |hosts| {
            hosts.set_previous_generation("cal", NodeGeneration::new(clock_lead, 0, 0));
            hosts.start_all().await;

            if is_silent {
                // The host dies without closing its connections.
                for other in ["ann", "bea", "spare"] {
                    hosts.world.partition("cal", other);
                }
            }

            hosts.world.kill("cal");
            hosts.disk("spare").copy_from(&hosts.disk("cal"));
            hosts.start("spare", "cal").await;
            hosts.assert_recovers(&["ann", "bea", "spare"]).await;
            assert_eq!(hosts.increment("spare").await, Some(1));
        });
    }
}
