//! Tell methods that do not wait for mailbox capacity.

use greenroom::prelude::*;
use greenroom_resilience::Pipeline;

use crate::support::{ms, sleep};

#[derive(Default)]
struct Gauge(Vec<u32>);

#[actor]
impl Gauge {
    #[message]
    async fn sample(&mut self, value: u32) {
        self.0.push(value);
        sleep(ms(10)).await;
    }

    /// Has the name of the non-waiting method, which must not conflict with it.
    #[message]
    fn try_send(&mut self) -> Vec<u32> {
        self.0.clone()
    }
}

#[tokio::test(start_paused = true)]
async fn message_is_returned_if_the_mailbox_is_full_or_closed() {
    let system = System::new("try");
    let gauge = system.spawn("gauge", Gauge::default);
    let gauge = gauge.mailbox(|m| m.capacity(2)).await.unwrap();
    let guarded = gauge.guarded(&Pipeline::builder("gauge").build().unwrap());
    gauge.sample(1).try_send().unwrap();
    guarded.sample(2).try_send().unwrap();

    let full = gauge.sample(3).try_send();
    assert!(matches!(full, Err(TrySendError::Full(GaugeMsg::Sample(3)))));

    let full = guarded.sample(4).try_send().unwrap_err();
    assert!(matches!(full.into_message(), Some(GaugeMsg::Sample(4))));
    assert_eq!(gauge.try_send().await.unwrap(), [1, 2]);

    gauge.stop();
    let stopped = gauge.sample(5).try_send();
    assert!(matches!(
        stopped,
        Err(TrySendError::Stopped(GaugeMsg::Sample(5)))
    ));
}

#[tokio::test(start_paused = true)]
async fn deadline_applies_to_pools_and_guarded_references() {
    let system = System::new("try");
    let pool = system.pool("gauges", 1, Gauge::default).await.unwrap();
    let guarded = pool.guarded(&Pipeline::builder("gauges").build().unwrap());
    pool.sample(1).try_send().unwrap();
    pool.sample(2).deadline(ms(5)).try_send().unwrap();
    guarded.sample(3).deadline(ms(5)).try_send().unwrap();
    pool.sample(4).deadline(ms(50)).try_send().unwrap();
    assert_eq!(pool.try_send().await.unwrap(), [1, 4]);
    assert_eq!(system.dead_letter_counts().expired, 2);
}
