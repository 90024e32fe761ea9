//! Handlers that return a value, reached without an ask.

use std::time::Duration;

use greenroom::prelude::*;

const DELAY: Duration = Duration::from_secs(1);

struct Writer {
    flushes: u32,
}

#[actor]
impl Writer {
    #[message]
    fn flush(&mut self) -> u32 {
        self.flushes += 1;
        self.flushes
    }

    #[message]
    fn flush_later(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        ctx.set_timer("flush", DELAY, WriterMsg::Flush(Reply::ignored()))?;
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn handler_with_a_reply_can_be_told_and_set_as_a_timer() {
    let system = System::new("ignored");
    let writer = system.spawn("writer", || Writer { flushes: 0 });
    let writer = writer.await.unwrap();

    let flush = WriterMsg::Flush(Reply::ignored());
    writer.tell(flush).await.unwrap();
    assert_eq!(writer.flush().await.unwrap(), 2);

    writer.flush_later().await.unwrap();
    tokio::time::sleep(2 * DELAY).await;
    assert_eq!(writer.flush().await.unwrap(), 4);
}
