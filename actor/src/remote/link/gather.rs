//! [`Gather`]: many small frames in one write.

use tokio::sync::mpsc::UnboundedReceiver;
use tokio::task::yield_now;

/// How often others have a turn before what there is is written.
const TURNS: u8 = 8;

/// After a turn that nobody used, so many writes go without one: who is alone would wait in vain.
const WITHOUT: u16 = 16;

/// So often that doubles while nobody uses one. Each wakes another thread, to which the link may
/// move.
const DOUBLINGS: u8 = 6;

/// Lets others say more before a link writes. With 64 askers a write for each took half as long
/// again as one for all that were about to ask.
#[derive(Default)]
pub(super) struct Gather {
    turns: u8,
    without: u16,
    doubled: u8,
}

impl Gather {
    /// Gives others a turn, unless that was in vain a moment ago, and says whether there is more.
    pub(super) async fn more<T>(&mut self, told: &UnboundedReceiver<T>) -> bool {
        if self.without > 0 {
            self.without -= 1;
            return false;
        }
        if self.turns < TURNS {
            yield_now().await;
            if !told.is_empty() {
                self.turns += 1;
                self.doubled = 0;
                return true;
            }
        }
        if self.turns == 0 {
            self.without = WITHOUT << self.doubled;
            self.doubled = DOUBLINGS.min(self.doubled + 1);
        }
        self.turns = 0;
        false
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc::unbounded_channel;

    use super::*;

    #[tokio::test]
    async fn who_stays_alone_looks_for_others_ever_more_seldom() {
        let (_tell, told) = unbounded_channel::<()>();
        let mut gather = Gather::default();
        let mut looks = 0;
        for _ in 0..10_000 {
            looks += u32::from(gather.without == 0);
            assert!(!gather.more(&told).await);
        }
        assert!((10..20).contains(&looks), "{looks}");
    }

    #[tokio::test]
    async fn others_have_a_turn_and_who_is_alone_does_not_wait() {
        let (tell, mut told) = unbounded_channel();
        let mut gather = Gather::default();
        assert!(!gather.more(&told).await);
        let others = tokio::spawn(async move {
            for number in 0.. {
                if tell.send(number).is_err() {
                    return;
                }
                yield_now().await;
            }
        });
        yield_now().await;
        let mut more = Vec::new();
        for _ in 0..40 {
            while told.try_recv().is_ok() {}
            more.push(gather.more(&told).await);
        }
        let without = more.iter().take_while(|more| !**more).count();
        assert_eq!(without, usize::from(WITHOUT));
        let turns = more[without..].iter().take_while(|more| **more).count();
        assert_eq!(turns, usize::from(TURNS), "then it writes all the same");
        drop(told);
        others.await.expect("no panic");
    }
}
