//! Heap allocations per message, once the actor is warmed up.

// The code that `#[actor]` generates refers to `::greenroom`.
extern crate greenroom_actor as greenroom;

use allocation_counter::measure;
use greenroom::prelude::*;

const MESSAGES: u64 = 100;

struct Sum(u64);

enum Msg {
    Add(u64),
    Get(Reply<u64>),
}

impl Actor for Sum {
    type Msg = Msg;

    async fn handle(&mut self, message: Msg, _ctx: &mut Context<Self>) -> ActorResult {
        match message {
            Msg::Add(number) => self.0 += number,
            Msg::Get(reply) => reply.send(self.0),
        }
        Ok(())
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
    let ask = async || sum.ask(Msg::Get).await.expect("ask succeeds");

    let tell = async || {
        for _ in 0..MESSAGES {
            sum.tell(Msg::Add(1)).await.expect("tell succeeds");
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
