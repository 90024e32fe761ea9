//! Deadlines propagate with asks and bound nested asks, but do not apply to tells. Timeouts do not
//! propagate.

use std::time::Duration;

use greenroom::prelude::*;
use greenroom::{DeadLetterReason, GuardedCause};
use greenroom_resilience::Outcome;
use greenroom_resilience::deadline::Deadline;
use greenroom_resilience::pipeline::RejectReason;
use tokio::time::Instant;

use crate::guarded::shop::{
    ShopMsg, ask_error, build, pipeline_builder, reject_reason, retry_config, spawn_busy_shop,
    spawn_shop,
};
use crate::support::ms;

/// Forwards requests to a shop.
struct Proxy(ActorRef<ShopMsg>);

enum ProxyMsg {
    /// Replies with the time left until the handler's deadline, before and after an await.
    GetRemaining(Reply<(Option<Duration>, Option<Duration>)>),
    /// Asks the shop and replies with the result.
    AskShop(Reply<Result<u32, AskError>>),
    /// Replies first, then asks the shop and sends the result on the channel.
    AskShopAfterReply(
        Reply<()>,
        tokio::sync::oneshot::Sender<Result<u32, AskError>>,
    ),
    /// Sends a tell to the shop after the given delay.
    TellLater(Duration, Reply<()>),
}

impl Actor for Proxy {
    type Msg = ProxyMsg;

    async fn handle(&mut self, message: ProxyMsg, _ctx: &mut Context<Self>) -> ActorResult {
        let remaining = || Deadline::current().map(Deadline::remaining);
        match message {
            ProxyMsg::GetRemaining(reply) => {
                let first = remaining();
                tokio::time::sleep(ms(10)).await;
                reply.send((first, remaining()));
            }
            ProxyMsg::AskShop(reply) => reply.send(self.0.ask(ShopMsg::Count).await),
            ProxyMsg::AskShopAfterReply(reply, sender) => {
                reply.send(());
                tokio::time::sleep(ms(200)).await;
                drop(sender.send(self.0.ask(ShopMsg::Count).await));
            }
            ProxyMsg::TellLater(delay, reply) => {
                tokio::time::sleep(delay).await;
                assert!(Deadline::current().unwrap().is_expired());
                self.0.tell(ShopMsg::Record(1)).await?;
                drop(reply);
            }
        }

        Ok(())
    }
}

async fn spawn_proxy(system: &System, shop: &ActorRef<ShopMsg>) -> ActorRef<ProxyMsg> {
    let shop = shop.clone();
    system
        .spawn("proxy", move || Proxy(shop.clone()))
        .await
        .unwrap()
}

#[tokio::test(start_paused = true)]
async fn handler_inherits_a_deadline_but_no_timeout() {
    let system = System::new("deadlines");
    let (shop, _gate) = spawn_shop(&system, 8).await;
    let proxy = spawn_proxy(&system, &shop).await;
    let pipeline = build(pipeline_builder().timeout(ms(40)).attempt_timeout(ms(30)));
    let guarded = proxy.guarded(&pipeline);

    let plain = || proxy.ask(ProxyMsg::GetRemaining);
    let ask = async |kind| match kind {
        "default" => plain().await.unwrap(),
        "shorter" => plain().timeout(ms(20)).await.unwrap(),
        "longer" => plain().timeout(ms(100)).await.unwrap(),
        "called" => pipeline.call(plain).await.unwrap(),
        _ => guarded.ask(ProxyMsg::GetRemaining).await.unwrap(),
    };

    for kind in ["default", "shorter", "longer", "called", "guarded"] {
        assert_eq!(ask(kind).await, (None, None), "{kind}");

        let remaining = Deadline::after(ms(70)).scope(ask(kind)).await;
        assert_eq!(remaining, (Some(ms(70)), Some(ms(60))), "{kind}");
    }
}

#[tokio::test(start_paused = true)]
async fn nested_ask_expires_with_the_deadline_and_is_never_handled() {
    let system = System::new("deadlines");
    let mut dead_letters = system.dead_letters(8);
    let (shop, gate) = spawn_busy_shop(&system).await;
    let proxy = spawn_proxy(&system, &shop).await;
    let start = Instant::now();

    let request = Deadline::after(ms(100)).scope(proxy.ask(ProxyMsg::AskShop));
    let (error, _) = tokio::join!(request, async {
        // By now the nested ask is queued in the shop's mailbox.
        tokio::time::sleep(ms(150)).await;
        gate.open(1);
    });
    assert!(matches!(error.unwrap_err(), AskError::Timeout));
    assert_eq!(start.elapsed(), ms(150));

    tokio::time::sleep(ms(1)).await;
    assert_eq!(gate.handled(), 2, "the expired ask should not be handled");

    let dead_letter = dead_letters.try_recv().unwrap();
    assert!(matches!(dead_letter.reason, DeadLetterReason::Expired));
    assert_eq!(dead_letter.target, shop.path());
    assert_eq!(system.dead_letter_counts().expired, 1);
}

#[tokio::test(start_paused = true)]
async fn nested_ask_outlives_the_timeout_of_the_outer_ask() {
    let system = System::new("deadlines");
    let (shop, gate) = spawn_shop(&system, 8).await;
    let proxy = spawn_proxy(&system, &shop).await;
    tokio::spawn({
        let shop = shop.clone();
        async move { shop.ask(ShopMsg::Block).timeout(ms(60_000)).await }
    });
    tokio::time::sleep(ms(1)).await;

    let outer = proxy.ask(ProxyMsg::AskShop).timeout(ms(100)).await;
    assert!(matches!(outer.unwrap_err(), AskError::Timeout));

    gate.open(1);
    tokio::time::sleep(ms(1)).await;
    assert_eq!(gate.handled(), 2, "the nested ask should be handled");
}

#[tokio::test(start_paused = true)]
async fn deadline_is_cleared_after_the_handler_replies() {
    let system = System::new("deadlines");
    let (shop, _gate) = spawn_shop(&system, 8).await;
    let proxy = spawn_proxy(&system, &shop).await;
    let (sender, receiver) = tokio::sync::oneshot::channel();
    let answer = proxy.ask(|reply| ProxyMsg::AskShopAfterReply(reply, sender));
    Deadline::after(ms(100)).scope(answer).await.unwrap();
    assert_eq!(receiver.await.unwrap().unwrap(), 1);
}

#[tokio::test(start_paused = true)]
async fn tell_ignores_expired_task_deadline() {
    let system = System::new("deadlines");
    let (shop, gate) = spawn_shop(&system, 8).await;
    let proxy = spawn_proxy(&system, &shop).await;
    let request = proxy.ask(|reply| ProxyMsg::TellLater(ms(200), reply));
    let request = Deadline::after(ms(100)).scope(request);
    assert!(matches!(request.await.unwrap_err(), AskError::Timeout));

    tokio::time::sleep(ms(200)).await;
    assert_eq!(gate.handled(), 1);
}

#[tokio::test(start_paused = true)]
async fn attempt_that_times_out_before_handler_starts_is_refused() {
    let system = System::new("deadlines");
    let (shop, gate) = spawn_shop(&system, 8).await;
    let asker = shop.clone();
    tokio::spawn(async move { asker.ask(ShopMsg::Block).timeout(ms(60_000)).await });
    tokio::time::sleep(ms(1)).await;

    let guarded = shop.guarded(&build(pipeline_builder().attempt_timeout(ms(50))));
    // This ask times out at the same instant as the pipeline's attempt, but its timer fires first.
    let asker = shop.clone();
    tokio::spawn(async move { asker.ask(ShopMsg::Count).timeout(ms(51)).await });
    tokio::time::sleep(ms(1)).await;

    let request = tokio::spawn(async move { guarded.ask(ShopMsg::Count).await });
    let error = request.await.unwrap().unwrap_err();
    assert_eq!(reject_reason(&error), RejectReason::AttemptTimeout(ms(50)));
    assert_eq!(
        error.outcome(),
        Outcome::Refused,
        "the handler never started"
    );

    gate.open(1);
    tokio::time::sleep(ms(1)).await;
    assert_eq!(gate.handled(), 1);
    assert_eq!(system.dead_letter_counts().expired, 2);
}

#[tokio::test(start_paused = true)]
async fn attempt_that_times_out_in_its_handler_is_unknown() {
    let system = System::new("deadlines");
    let (shop, gate) = spawn_shop(&system, 8).await;
    let builder = pipeline_builder()
        .retry(retry_config())
        .attempt_timeout(ms(50))
        .non_idempotent();
    let guarded = shop.guarded(&build(builder));
    let error = guarded.ask_retryable(ShopMsg::Block).await.unwrap_err();
    assert_eq!(error.rejected().unwrap().attempts, 1);
    assert_eq!((error.outcome(), gate.handled()), (Outcome::Unknown, 1));
}

#[tokio::test(start_paused = true)]
async fn ask_timed_out_waiting_for_capacity_is_retried() {
    let system = System::new("deadlines");
    let (_, gate) = spawn_shop(&system, 8).await;
    let small_shop = system
        .spawn("narrow", crate::guarded::shop::shop_factory(&gate))
        .mailbox(|mailbox| mailbox.capacity(1));
    let small_shop = small_shop.await.unwrap();
    for _ in 0..2 {
        let small_shop = small_shop.clone();
        tokio::spawn(async move { small_shop.ask(ShopMsg::Block).timeout(ms(60_000)).await });
        tokio::time::sleep(ms(1)).await;
    }

    for timeout in [None, Some(ms(50))] {
        let builder = pipeline_builder()
            .retry(retry_config())
            .attempt_timeout(ms(100))
            .non_idempotent();

        let guarded = small_shop.guarded(&build(builder));
        let ask = guarded.ask(ShopMsg::Count);
        let ask = match timeout {
            // Covers both the ask's own timeout and the pipeline's attempt timeout.
            Some(timeout) => ask.timeout(timeout),
            None => ask,
        };
        let (answer, ()) = tokio::join!(ask, async {
            tokio::time::sleep(ms(180)).await;
            gate.open(2);
        });
        assert!(answer.unwrap() > 2);

        for _ in 0..2 {
            let small_shop = small_shop.clone();
            tokio::spawn(async move { small_shop.ask(ShopMsg::Block).timeout(ms(60_000)).await });
            tokio::time::sleep(ms(1)).await;
        }
    }

    assert_eq!(system.dead_letter_counts().total(), 0);
}

#[tokio::test(start_paused = true)]
async fn task_deadline_bounds_guarded_ask_without_timeouts() {
    let system = System::new("deadlines");
    let (shop, _gate) = spawn_busy_shop(&system).await;
    let guarded = shop.guarded(&build(pipeline_builder().retry(retry_config())));
    let start = Instant::now();
    let deadline = Deadline::after(ms(70));
    let error = deadline
        .scope(guarded.ask_retryable(ShopMsg::Count))
        .await
        .unwrap_err();
    assert_eq!(start.elapsed(), ms(70));
    assert!(matches!(ask_error(&error), AskError::Expired));

    let expired = deadline
        .scope(guarded.ask_retryable(ShopMsg::Count))
        .await
        .unwrap_err();
    assert!(matches!(expired.cause(), GuardedCause::Rejected(_)));
    assert_eq!(reject_reason(&expired), RejectReason::DeadlineExceeded);
    assert!(expired.into_message().is_some());
}
