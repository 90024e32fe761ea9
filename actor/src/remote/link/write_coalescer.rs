//! [`WriteCoalescer`]: combines many small frames into one write.

use tokio::sync::mpsc::UnboundedReceiver;
use tokio::task::yield_now;

/// The maximum number of yields to other tasks before one write.
const MAX_YIELDS: u8 = 8;

/// The number of writes that skip yielding after a yield produced no more commands. A lone sender
/// gains nothing from yielding.
const INITIAL_SKIPS: u16 = 16;

/// The cap on the exponential backoff of yielding before a write. Each time a yield brings nothing
/// more to send, twice as many writes skip it, because a yield wakes another worker thread, to
/// which the link task may migrate.
const MAX_BACKOFF_EXPONENT: u8 = 6;

/// A policy that yields before a write so that other tasks can queue more messages. With many
/// concurrent callers, one write per ask is slower than coalesced writes.
#[derive(Default)]
pub(super) struct WriteCoalescer {
    yields: u8,
    skips_left: u16,
    backoff_exponent: u8,
}

impl WriteCoalescer {
    /// Ends the backoff, because several tasks are known to be about to send.
    pub(super) fn expect_more(&mut self) {
        *self = Self::default();
    }

    /// Yields before a write so that other tasks can queue messages to share it, unless recent
    /// yields brought none. Returns `true` if more commands are queued.
    pub(super) async fn yield_for_more<T>(&mut self, commands: &UnboundedReceiver<T>) -> bool {
        if self.skips_left > 0 {
            self.skips_left -= 1;
            return false;
        }

        if self.yields < MAX_YIELDS {
            yield_now().await;
            if !commands.is_empty() {
                self.yields += 1;
                self.backoff_exponent = 0;
                return true;
            }
        }

        if self.yields == 0 {
            self.skips_left = INITIAL_SKIPS << self.backoff_exponent;
            self.backoff_exponent = MAX_BACKOFF_EXPONENT.min(self.backoff_exponent + 1);
        }

        self.yields = 0;
        false
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc::unbounded_channel;

    use super::*;

    #[tokio::test]
    async fn yielding_backs_off_without_concurrent_senders() {
        let (_sender, commands) = unbounded_channel::<()>();
        let mut coalescer = WriteCoalescer::default();
        let mut attempts = 0;
        for _ in 0..10_000 {
            attempts += u32::from(coalescer.skips_left == 0);
            assert!(!coalescer.yield_for_more(&commands).await);
        }

        assert!((10..20).contains(&attempts), "{attempts}");
    }

    #[tokio::test]
    async fn coalescer_skips_after_a_miss_then_yields_up_to_the_limit() {
        let (sender, mut commands) = unbounded_channel();
        let mut coalescer = WriteCoalescer::default();
        assert!(!coalescer.yield_for_more(&commands).await);

        let producer = tokio::spawn(async move {
            for number in 0.. {
                if sender.send(number).is_err() {
                    return;
                }
                yield_now().await;
            }
        });

        yield_now().await;
        let mut results = Vec::new();
        for _ in 0..40 {
            while commands.try_recv().is_ok() {}
            results.push(coalescer.yield_for_more(&commands).await);
        }

        let skips = results.iter().take_while(|has_more| !**has_more).count();
        assert_eq!(skips, usize::from(INITIAL_SKIPS));

        let yields = results[skips..]
            .iter()
            .take_while(|has_more| **has_more)
            .count();
        assert_eq!(
            yields,
            usize::from(MAX_YIELDS),
            "the coalescer must stop yielding at the limit"
        );

        drop(commands);
        producer.await.expect("the task does not panic");
    }
}
