//! After an attempt with an unknown outcome, only a confirmed refusal means "no effect".

use greenroom::saga::{SagaOutcome, SagaState};
use greenroom::testkit::ClusterFault::Crash;

use super::Action::{Run, RunUnlimited};
use super::*;

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn refusal_of_a_task_is_final_only_if_it_is_first_or_confirmed() {
    let cases = [
        ("fail confirm", "refused: no"),
        ("fail refuse", "failed too often: no; an earlier attempt"),
        ("fail refuse ok", "fail refuse ok"),
        ("hang refuse ok", "hang refuse ok"),
        ("refuse ok", "refused: no"),
    ];

    run(1, 1, async |rig| {
        rig.act(0, cases.map(|(text, _)| (text, Run(text.into()))))
            .await;
        rig.act(1, [("unlimited", RunUnlimited("fail refuse".into()))])
            .await;
        sleep(200 * SECOND).await;

        let expected = cases.map(|(text, outcome)| format!("{text}: {outcome}"));
        rig.expect(&expected.each_ref().map(String::as_str)).await;

        let outcomes = rig.outcomes(1).await;
        assert!(matches!(outcomes[..], [(_, Err(TaskError::Exhausted(_)))]));
        assert_eq!(rig.attempts("unlimited"), 11);
    });
}

/// The calls that the steps of each saga have made.
type Calls = Arc<Mutex<BTreeMap<String, Vec<&'static str>>>>;

/// Returns a saga whose step takes the next word of its input for each attempt.
fn charge(calls: &Calls) -> SagaDefinition<String, u32> {
    let note = |action: &'static str| {
        let calls = Arc::clone(calls);
        move |step: &StepContext<String>| {
            let mut calls = calls.lock();
            let calls = calls.entry(step.id().to_owned()).or_default();
            calls.push(action);
            calls.len()
        }
    };

    let note_charge = note("charge");
    let execute = async move |step: StepContext<String>| {
        let words = step.input().split(' ').take(note_charge(&step));
        match words.last().unwrap_or_default() {
            "refuse" => Err(StepError::refused("no")),
            "confirm" => Err(StepError::confirmed_refusal("no")),
            "fail" => Err(StepError::unknown("down")),
            "hang" => std::future::pending().await,
            _ => Ok(7),
        }
    };
    let note_refund = note("refund");
    let compensate = async move |step: StepContext<String>| {
        if step.id() == "by result" {
            step.output_of::<u32>("charge")?;
        }
        Ok(_ = note_refund(&step))
    };

    let saga = SagaDefinition::builder("charge").compensatable("charge", [], execute, compensate);
    saga.build().expect("the steps are valid")
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn refusal_of_a_step_is_final_only_if_it_is_first_or_confirmed() {
    let calls = Calls::default();
    let shared = Arc::clone(&calls);
    let setup = async move |cluster: Cluster| {
        let choreography = cluster.choreography("dance", charge(&shared), &["charge"]);
        let choreography = choreography.await?;
        let sagas = cluster.sagas("charges", charge(&shared)).await?;
        Ok::<_, Failure>((sagas, choreography))
    };

    // The input, whether the saga completes, and whether it is refunded.
    let cases = [
        ("refuse ok", false, false),
        ("fail confirm", false, false),
        ("fail refuse ok", true, false),
        ("fail refuse", false, true),
        // The first attempt is lost in a crash.
        ("hang refuse ok", true, false),
    ];
    Simulation::new(1, setup).run(0..1, async |sim| {
        calls.lock().clear();
        let (sagas, choreography) = &*sim.node(0).await;
        for (input, ..) in cases {
            sagas.start(input, input.to_owned()).await.unwrap();

            // It keeps running when its caller stops waiting.
            let dance = choreography.run(format!("dance {input}"), input.to_owned());
            _ = tokio::time::timeout(SECOND / 20, dance).await;
        }
        sleep(SECOND / 4).await;
        sim.inject_for(Crash(0), SECOND).await;

        // The random pauses between all attempts of a step can take longer than `settle` waits.
        sleep(200 * SECOND).await;
        sim.settle().await;

        let (sagas, choreography) = &*sim.node(0).await;
        for (input, is_completed, is_refunded) in cases {
            let id = format!("dance {input}");
            let orchestrated = sagas.outcome(input).await.unwrap();
            let choreographed = choreography.run(&id, input.to_owned()).await.ok();

            for (id, outcome) in [(input, orchestrated), (&id, choreographed)] {
                assert_eq!(
                    outcome == Some(SagaOutcome::Completed),
                    is_completed,
                    "{id}"
                );
                assert_eq!(calls.lock()[id].contains(&"refund"), is_refunded, "{id}");
            }
        }

        // A compensation must not conclude from the missing result that there was no charge.
        sagas.start("by result", "fail".to_owned()).await.unwrap();
        sleep(300 * SECOND).await;
        let Some(SagaState::Active(saga)) = sagas.status("by result").await.unwrap() else {
            panic!("the saga must be stuck");
        };
        assert!(
            saga.failing[0].error.contains("has never arrived"),
            "{saga:?}"
        );
        sagas
            .force_finish("by result", SagaOutcome::Compensated)
            .await
            .unwrap();
    });
}

/// Returns a saga whose pivot loses its first reply, and then gets only unconfirmed refusals. So
/// does its first resolution. The input is the answer to the second one.
fn pay_at_pivot() -> SagaDefinition<String, u32> {
    let first_call = || {
        let seen = Arc::new(Mutex::new(BTreeSet::new()));
        move |step: &StepContext<String>| seen.lock().insert(step.id().to_owned())
    };

    let is_first = first_call();
    let execute = async move |step: StepContext<String>| {
        if is_first(&step) {
            return Err(StepError::unknown("the reply was lost"));
        }
        Err(StepError::refused("401"))
    };

    let is_first = first_call();
    let resolve = async move |step: StepContext<String>| match step.input().as_str() {
        _ if is_first(&step) => Err(StepError::refused("401")),
        "declined" => Err(StepError::confirmed_refusal("declined")),
        _ => Ok(7),
    };

    let saga = SagaDefinition::builder("pay").pivot("pay", [], execute, resolve);
    saga.build().expect("the steps are valid")
}

#[test]
#[cfg_attr(not(feature = "long"), ignore = "long")]
fn refusal_of_a_resolution_is_final_only_if_it_is_confirmed() {
    let setup = async |cluster: Cluster| {
        let choreography = cluster.choreography("dance", pay_at_pivot(), &["pay"]);
        let choreography = choreography.await?;
        let sagas = cluster.sagas("payments", pay_at_pivot()).await?;
        Ok::<_, Failure>((sagas, choreography))
    };

    let cases = [
        ("paid", SagaOutcome::Completed),
        ("declined", SagaOutcome::Compensated),
    ];
    Simulation::new(1, setup).run(0..1, async |sim| {
        let (sagas, choreography) = &*sim.node(0).await;
        for (input, expected) in cases {
            sagas.start(input, input.to_owned()).await.unwrap();
            let dance = choreography.run(input, input.to_owned());
            _ = tokio::time::timeout(SECOND, dance).await;
            sleep(250 * SECOND).await;

            let orchestrated = sagas.outcome(input).await.unwrap();
            let choreographed = choreography.run(input, input.to_owned()).await.ok();
            assert_eq!([orchestrated, choreographed], [Some(expected); 2]);
        }
    });
}
