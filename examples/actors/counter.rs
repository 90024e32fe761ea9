//! A minimal counter actor, written first by hand and then with the `#[actor]` macro.
//!
//! An actor owns its state and handles one message at a time, so the state needs no lock. `tell`
//! sends a message without waiting for a reply. `ask` sends a message that carries a `Reply` and
//! waits for the response.
//!
//! ```sh
//! cargo run -p greenroom-examples --example counter
//! ```
//!
//! ```text
//! after adding 1, 2 and 3: the count is 6
//! ten tasks added 1,000 each: the count is 10006
//! spawning with a duplicate name fails: actor name `counter` is already in use by a sibling
//! sending after shutdown fails and returns the message: the actor has stopped, or its node is gone
//! with the macro: the count is 6
//! ```
//!
//! A copy needs `greenroom`, and `tokio` with `macros` and `rt-multi-thread`.

use greenroom::prelude::*;

#[derive(Default)]
struct Counter {
    count: u64,
}

/// The messages that [`Counter`] accepts.
enum CounterMsg {
    Add(u64),
    Get(Reply<u64>),
}

impl Actor for Counter {
    type Msg = CounterMsg;

    async fn handle(&mut self, msg: CounterMsg, _ctx: &mut Context<Self>) -> ActorResult {
        match msg {
            CounterMsg::Add(amount) => self.count += amount,
            CounterMsg::Get(reply) => reply.send(self.count),
        }
        Ok(())
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let system = System::new("counter");
    // `spawn` takes a factory so that the supervisor can create a new instance after a failure.
    let counter = system.spawn("counter", Counter::default).await?;

    for amount in [1, 2, 3] {
        counter.tell(CounterMsg::Add(amount)).await?;
    }

    // Messages from one sender are delivered in order, so all three additions precede this ask.
    let count = counter.ask(CounterMsg::Get).await?;
    println!("after adding 1, 2 and 3: the count is {count}");
    assert_eq!(count, 6);

    // Actor references are cheap to clone and can be used from any task.
    let mut tasks = Vec::new();
    for _ in 0..10 {
        let counter = counter.clone();
        tasks.push(tokio::spawn(async move {
            for _ in 0..1_000 {
                // Waits whenever the mailbox (1,024 messages) is full.
                counter.tell(CounterMsg::Add(1)).await?;
            }
            Ok::<(), SendError<CounterMsg>>(())
        }));
    }

    for task in tasks {
        task.await??;
    }

    let count = counter.ask(CounterMsg::Get).await?;
    println!("ten tasks added 1,000 each: the count is {count}");
    assert_eq!(count, 10_006);

    let duplicate = system.spawn("counter", Counter::default).await;
    let error = duplicate.expect_err("sibling names must be unique");
    println!("spawning with a duplicate name fails: {error}");

    // Stops every actor after it has handled its queued messages.
    system.shutdown().await?;

    let result = counter.tell(CounterMsg::Add(1)).await;
    let error = result.expect_err("the actor has stopped");
    println!("sending after shutdown fails and returns the message: {error}");
    assert!(matches!(error, SendError::Stopped(CounterMsg::Add(1))));

    macro_counter().await
}

/// The same counter, written with `#[actor]`. The macro generates the message enum
/// (`MacroCounterMsg`), the `Actor` implementation, and a trait with one method per message.
#[derive(Default)]
struct MacroCounter {
    count: u64,
}

#[actor]
impl MacroCounter {
    /// Adds `amount`. The method has no return value, so calling it is a tell.
    #[message]
    async fn add(&mut self, amount: u64) {
        self.count += amount;
    }

    /// Returns the count. The method has a return value, so calling it is an ask.
    #[message]
    async fn get(&mut self) -> u64 {
        self.count
    }
}

async fn macro_counter() -> Result<(), Box<dyn std::error::Error>> {
    let system = System::new("macro-counter");
    let counter = system.spawn("counter", MacroCounter::default).await?;
    for amount in [1, 2, 3] {
        counter.add(amount).await?;
    }

    let count = counter.get().await?;
    println!("with the macro: the count is {count}");
    assert_eq!(count, 6);

    system.shutdown().await?;
    Ok(())
}
