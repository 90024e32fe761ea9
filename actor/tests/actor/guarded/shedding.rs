//! Load shedding in mailboxes: its effect on asks, tells and counters.

use greenroom::prelude::*;
use greenroom::{DeadLetterReason, MailboxConfig};
use greenroom_resilience::shed::CodelConfig;
use greenroom_resilience::{AdaptiveLimiterConfig, Criticality, LoadShedderConfig, Outcome};
use tokio::time::Instant;

use crate::guarded::shop::{
    Gate, ShopMsg, ask_error, build, pipeline_builder, reject_reason, retry_config, shop_factory,
    spawn_shop,
};
use crate::support::ms;

/// Spawns a shop whose mailbox sheds with CoDel, using a 10 ms target and a 50 ms interval.
async fn spawn_shedding_shop(system: &System) -> (ActorRef<ShopMsg>, Gate) {
    let (_, gate) = spawn_shop(system, 8).await;
    let shed = CodelConfig::target(ms(10)).interval(ms(50));
    let actor = system.spawn("shedding", shop_factory(&gate));
    let actor = actor
        .mailbox(move |mailbox| mailbox.shed(shed))
        .await
        .unwrap();
    (actor, gate)
}

/// Sends three blocking asks and releases one after 30 ms, so that the queue delay exceeds the
/// target.
async fn overload(actor: &ActorRef<ShopMsg>, gate: &Gate) {
    for _ in 0..3 {
        let actor = actor.clone();
        tokio::spawn(async move {
            let blocking_ask = actor
                .ask(ShopMsg::Block)
                .criticality(Criticality::CriticalPlus);
            blocking_ask.timeout(ms(60_000)).await
        });
    }

    tokio::time::sleep(ms(30)).await;
    gate.open(1);
    tokio::time::sleep(ms(9)).await;
}

#[tokio::test(start_paused = true)]
async fn shed_ask_is_refused_and_never_handled() {
    let system = System::new("shedding");
    let mut dead_letters = system.dead_letters(8);
    let (shop, gate) = spawn_shedding_shop(&system).await;
    overload(&shop, &gate).await;

    let asker = shop.clone();
    let start = Instant::now();
    let ask = tokio::spawn(async move { asker.ask(ShopMsg::Count).await });
    let tell = shop
        .tell(ShopMsg::Record(7))
        .criticality(Criticality::Sheddable);
    tell.await.unwrap();
    tokio::time::sleep(ms(60)).await;

    let handled = gate.handled();
    gate.open(2);
    let error = ask.await.unwrap().unwrap_err();
    assert!(matches!(error, AskError::Shed), "{error:?}");
    assert_eq!(error.outcome(), Outcome::Refused);
    assert!(start.elapsed() < ms(70), "should fail before its timeout");

    tokio::time::sleep(ms(1)).await;
    let received: Vec<_> = std::iter::from_fn(|| dead_letters.try_recv()).collect();
    assert!(
        received
            .iter()
            .all(|dead_letter| matches!(dead_letter.reason, DeadLetterReason::Shed))
    );

    let mut messages = received
        .iter()
        .map(|dead_letter| dead_letter.take_message());
    assert!(messages.any(|message| matches!(message, Some(ShopMsg::Record(7)))));

    let shed = system.inspect().find("/user/shedding").unwrap().shed;
    assert_eq!(shed, received.len() as u64);
    assert_eq!(system.dead_letter_counts().shed, shed);
    assert!(
        gate.handled() <= handled + 1,
        "shed messages should not be handled"
    );
}

#[tokio::test(start_paused = true)]
async fn shed_ask_is_retried_if_message_can_be_rebuilt() {
    let system = System::new("shedding");
    let (shop, gate) = spawn_shedding_shop(&system).await;
    overload(&shop, &gate).await;

    let guarded = shop.guarded(&build(pipeline_builder().retry(retry_config())));
    let (answer, ()) = tokio::join!(guarded.ask_retryable(ShopMsg::Count), async {
        tokio::time::sleep(ms(60)).await;
        gate.open(9);
    });
    assert!(answer.is_ok(), "{answer:?}");
    assert!(system.dead_letter_counts().shed > 0);
}

#[tokio::test(start_paused = true)]
async fn criticality_decides_shedding_for_plain_and_guarded_sends() {
    let system = System::new("shedding");
    let (shop, gate) = spawn_shedding_shop(&system).await;
    overload(&shop, &gate).await;
    tokio::time::sleep(ms(40)).await;

    let guarded = shop.guarded(&build(pipeline_builder()));
    let low = Criticality::Sheddable;
    let high = Criticality::CriticalPlus;
    let handled = gate.handled();

    for criticality in [low, high] {
        shop.tell(ShopMsg::Record(1))
            .criticality(criticality)
            .await
            .unwrap();

        let sent = guarded.tell(ShopMsg::Record(2)).criticality(criticality);
        sent.await.unwrap();
    }

    let (a, b, c, d, ()) = tokio::join!(
        shop.ask(ShopMsg::Count).criticality(low),
        shop.ask(ShopMsg::Count).criticality(high),
        guarded.ask(ShopMsg::Count).criticality(low),
        guarded.ask(ShopMsg::Count).criticality(high),
        async {
            tokio::time::sleep(ms(25)).await;
            gate.open(1);
        }
    );
    assert!(matches!(a, Err(AskError::Shed)), "{a:?}");
    assert!(matches!(ask_error(&c.unwrap_err()), AskError::Shed));
    assert!(b.is_ok() && d.is_ok());
    assert_eq!(
        gate.handled(),
        handled + 4,
        "expected two tells and two asks"
    );
}

#[tokio::test(start_paused = true)]
async fn idle_actor_never_sheds() {
    let system = System::new("shedding");
    let (shop, _gate) = spawn_shedding_shop(&system).await;
    for _ in 0..20 {
        tokio::time::sleep(ms(100)).await;
        shop.ask(ShopMsg::Count).await.unwrap();
    }
    assert_eq!(system.dead_letter_counts().total(), 0);
}

#[tokio::test(start_paused = true)]
async fn mailbox_fill_signal_sheds_before_mailbox_is_full() {
    let system = System::new("shedding");
    let (shop, gate) = spawn_shop(&system, 20).await;
    assert!(shop.mailbox_utilization() == 0.0);

    let shop_clone = shop.clone();
    let by_fill = LoadShedderConfig::signal(move || shop_clone.mailbox_utilization());
    let guarded = shop.guarded(&build(pipeline_builder().load_shed(by_fill)));
    let blocker = shop.clone();
    tokio::spawn(async move { blocker.ask(ShopMsg::Block).timeout(ms(60_000)).await });
    tokio::time::sleep(ms(1)).await;

    let mut queued = 0;
    let error = loop {
        match guarded.tell(ShopMsg::Record(queued)).await {
            Ok(()) => queued += 1,
            Err(error) => break error,
        }
    };
    assert_eq!(reject_reason(&error).policy(), "load_shed");
    assert!((17..20).contains(&queued), "{queued}");
    assert!(shop.mailbox_utilization() >= 0.8);

    gate.open(1);
    tokio::time::sleep(ms(1)).await;
    guarded.tell(ShopMsg::Record(0)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn mailbox_fill_lowers_the_adaptive_limit() {
    let system = System::new("shedding");
    let (shop, gate) = spawn_shop(&system, 10).await;
    let adaptive = build(
        pipeline_builder().adaptive_concurrency(AdaptiveLimiterConfig::vegas().initial_limit(20)),
    );
    let limit = || adaptive.snapshot().adaptive_limit.unwrap();
    shop.guarded(&adaptive)
        .tell(ShopMsg::Record(0))
        .await
        .unwrap();
    assert_eq!(limit(), 20, "a nearly empty mailbox should keep the limit");

    let blocker = shop.clone();
    tokio::spawn(async move { blocker.ask(ShopMsg::Block).timeout(ms(60_000)).await });
    tokio::time::sleep(ms(200)).await;
    (0..9).for_each(|number| shop.try_tell(ShopMsg::Record(number)).unwrap());
    shop.guarded(&adaptive)
        .tell(ShopMsg::Record(0))
        .await
        .unwrap();
    assert_eq!(limit(), 18, "the limit should drop by 10%");

    gate.open(1);
}

#[test]
fn invalid_codel_config_fails_the_spawn() {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build();
    runtime.unwrap().block_on(async {
        let system = System::new("shedding");
        let (_, gate) = spawn_shop(&system, 8).await;
        let spawned = system
            .spawn("never", shop_factory(&gate))
            .mailbox(|mailbox| mailbox.shed(CodelConfig::target(ms(0))))
            .await;
        let error = spawned.unwrap_err().to_string();
        assert!(error.contains("invalid setting `mailbox.shed`"), "{error}");
    });
}

/// Returns the mailbox utilization before and after four messages are queued.
async fn fill_before_and_after(
    configure: impl FnOnce(MailboxConfig<ShopMsg>) -> MailboxConfig<ShopMsg> + Send + 'static,
) -> (f64, f64) {
    let system = System::new("fill");
    let (_, gate) = spawn_shop(&system, 8).await;
    let actor = system
        .spawn("filled", shop_factory(&gate))
        .mailbox(configure);
    let actor = actor.await.unwrap();
    let before = actor.mailbox_utilization();

    for number in 0..4 {
        actor.try_tell(ShopMsg::Record(number)).unwrap();
    }

    (before, actor.mailbox_utilization())
}

#[tokio::test(start_paused = true)]
async fn mailbox_fill_is_the_larger_of_message_and_byte_ratios() {
    assert_eq!(
        fill_before_and_after(|mailbox| mailbox.capacity(16)).await,
        (0.0, 0.25)
    );

    let with_byte_limit =
        |max| move |mailbox: MailboxConfig<ShopMsg>| mailbox.capacity(16).max_bytes(max, |_| 10);
    assert_eq!(fill_before_and_after(with_byte_limit(50)).await, (0.0, 0.8));
    assert_eq!(
        fill_before_and_after(with_byte_limit(1_000)).await,
        (0.0, 0.25)
    );
    assert_eq!(
        fill_before_and_after(MailboxConfig::unbounded).await,
        (0.0, 0.0)
    );
}
