//! Heap allocations per message, once the actor is warmed up.

// The code that `#[actor]` generates refers to `::greenroom`.
extern crate greenroom_actor as greenroom;

use allocation_counter::measure;
use greenroom::prelude::*;

const MESSAGES: u64 = 100;

struct Sum(u64);

#[actor]
trait Meter {
    fn record(&mut self, number: u64);
}

#[actor(msg = Msg, accepts(MeterMsg))]
impl Sum {
    #[message]
    fn add(&mut self, number: u64) {
        self.0 += number;
    }

    #[message]
    fn get(&self) -> u64 {
        self.0
    }
}

#[actor]
impl Meter for Sum {
    fn record(&mut self, number: u64) {
        self.add(number);
    }
}

#[test]
fn tell_allocates_nothing_and_ask_only_its_reply_slot() {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build();
    let runtime = runtime.expect("runtime builds");
    let system = System::new("allocations");
    let sum = runtime.block_on(async { system.spawn("sum", || Sum(0)).await });
    let sum = sum.expect("name is unused");
    let meter: ActorRef<MeterMsg> = sum.narrow();
    let ask = async || sum.ask(Msg::Get).await.expect("ask succeeds");

    let tell = async || {
        for _ in 0..MESSAGES {
            sum.tell(Msg::Add(1)).await.expect("tell succeeds");
            meter.record(1).await.expect("tell succeeds");
        }
        // Wait until all messages are handled.
        while sum.mailbox_utilization() > 0.0 {
            tokio::task::yield_now().await;
        }
    };

    runtime.block_on(async {
        tell().await;
        ask().await;
    });

    let tell_stats = measure(|| runtime.block_on(tell()));
    let ask_stats = measure(|| {
        runtime.block_on(async {
            for _ in 0..MESSAGES {
                ask().await;
            }
        });
    });

    // The queue may grow once or twice, and the runtime makes a few allocations of its own.
    let slack = MESSAGES / 10;
    assert!(tell_stats.count_total < slack, "{tell_stats:?}");
    assert!(ask_stats.count_total < MESSAGES + slack, "{ask_stats:?}");
}
