//! Both ends of a flow, and what is on its way between them.

use proptest::prelude::*;

use super::*;

/// What happens at either end, or on the way between them.
#[derive(Debug, Clone)]
enum Step {
    /// A sender that has waited has a place.
    Reserve,
    /// One of them writes so many bytes.
    Write(u64),
    Land,
    Pop,
    /// What was granted arrives.
    Hear,
    /// The connection is another one, and what was on its way is lost.
    Cut,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        8 => Just(Step::Reserve),
        8 => prop_oneof![1_u64..100, 1_u64..BODY].prop_map(Step::Write),
        8 => Just(Step::Land),
        6 => Just(Step::Pop),
        4 => Just(Step::Hear),
        1 => Just(Step::Cut),
    ]
}

fn one(bytes: u64) -> Amount {
    Amount { messages: 1, bytes }
}

/// Both ends, and what is on its way.
struct Both {
    window: Window,
    reserved: usize,
    landing: Landing<u64>,
    moving: VecDeque<u64>,
    written: VecDeque<(u64, Place)>,
    granted: VecDeque<Grant>,
}

impl Both {
    fn new() -> Self {
        Self {
            window: Window::first(),
            reserved: 0,
            landing: Landing::new(MOST),
            moving: VecDeque::new(),
            written: VecDeque::new(),
            granted: VecDeque::new(),
        }
    }

    fn step(&mut self, step: &Step) {
        match step {
            Step::Reserve => self.reserved += usize::from(self.window.reserve()),
            Step::Write(bytes) => {
                if self.reserved > 0 {
                    self.reserved -= 1;
                    self.written.push_back((*bytes, self.window.take(*bytes)));
                }
            }
            Step::Land => {
                if let Some((bytes, place)) = self.written.pop_front() {
                    let landed = self.landing.land(bytes, one(bytes), place);
                    assert_eq!(landed, Ok(()), "it was granted");
                }
            }
            Step::Pop => {
                if self.moving.is_empty() {
                    self.landing.take(&mut self.moving);
                }
                let mut moved = Amount::NONE;
                let bytes = self.moving.pop_front();
                bytes.inspect(|bytes| moved.add(*bytes));
                if self.landing.free(moved) {
                    let handled = self.landing.moved();
                    self.granted.push_back(self.landing.grant(handled));
                }
            }
            Step::Hear => {
                if let Some(limit) = self.granted.pop_front() {
                    self.window.raise(limit);
                }
            }
            Step::Cut => {
                // Grants are written again.
                for (bytes, _) in self.written.drain(..) {
                    self.window.lose(1, bytes);
                }
            }
        }
    }
}

proptest! {
    #[test]
    fn the_buffer_is_bounded_and_its_sender_never_waits_for_ever(
        steps in prop::collection::vec(step(), 1..400)
    ) {
        let mut both = Both::new();
        for step in &steps {
            both.step(step);
            let waiting = both.moving.iter().chain(&both.landing.queue);
            let sizes: Vec<_> = waiting.copied().collect();
            prop_assert!(sizes.len() as u64 <= both.landing.places);
            prop_assert!(both.landing.places <= MOST);
            prop_assert!(sizes.iter().sum::<u64>() <= BYTES + SPARE);
            prop_assert!(both.reserved as u64 * RESERVED <= BYTES);
        }
        while both.reserved > 0 {
            both.step(&Step::Write(1));
        }
        while both.landing.moved != both.landing.came || !both.written.is_empty() {
            both.step(&Step::Land);
            both.step(&Step::Pop);
        }
        both.granted.push_back(both.landing.grant(both.landing.moved()));
        while !both.granted.is_empty() {
            both.step(&Step::Hear);
        }
        prop_assert_eq!(both.window.open(), 0);
        prop_assert!(both.window.reserve(), "all was handled: {:?}", both.window);
    }
}

#[test]
fn a_buffer_grows_where_the_mailbox_is_faster_than_the_link() {
    let mut both = Both::new();
    for _ in 0..10 {
        while both.window.reserve() {
            both.written.push_back((1, both.window.take(1)));
        }
        while !both.written.is_empty() {
            both.step(&Step::Land);
            both.step(&Step::Pop);
        }
        while !both.granted.is_empty() {
            both.step(&Step::Hear);
        }
    }
    assert_eq!(both.landing.places, MOST);
}

#[test]
fn who_sends_one_at_a_time_is_granted_places_ever_more_seldom() {
    let (mut both, mut grants) = (Both::new(), 0);
    for _ in 0..10_000 {
        for step in [Step::Reserve, Step::Write(1), Step::Land, Step::Pop] {
            both.step(&step);
        }
        grants += both.granted.len();
        both.step(&Step::Hear);
    }
    assert!(grants < 500, "{grants}");
}

/// Who does not wait for room would be refused, though there is some.
#[test]
fn room_for_long_messages_is_told_before_there_is_none_left() {
    let mut both = Both::new();
    for _ in 0..100 {
        both.step(&Step::Reserve);
        both.step(&Step::Write(BYTES / 4 + 100));
        assert_eq!(both.written.len(), 1, "{:?}", both.window);
        both.step(&Step::Land);
        both.step(&Step::Pop);
        both.step(&Step::Hear);
    }
}

#[test]
fn who_writes_more_than_it_was_granted_is_found_out() {
    let mut landing = Landing::new(MOST);
    let bundle = Amount {
        messages: FIRST + 1,
        bytes: 100,
    };
    assert_eq!(landing.land((), bundle, Place::One), Err(Overrun));
    for _ in 0..FIRST {
        assert_eq!(landing.land((), one(1), Place::One), Ok(()));
    }
    assert_eq!(landing.land((), one(1), Place::One), Err(Overrun));
    let mut landing = Landing::new(MOST);
    let long = (0..).map(|_| landing.land((), one(BODY), Place::One));
    let landed = long.take_while(Result::is_ok).count() as u64;
    assert_eq!(
        landed,
        BYTES / RESERVED + 1,
        "as many as can be reserved at once"
    );
}

#[test]
fn an_actor_that_is_always_busy_for_others_handles_these_too() {
    let mut landing = Landing::<u64>::new(MOST);
    for _ in 0..10 {
        landing.land(1, one(1), Place::One).expect("there is room");
    }
    let ten = Amount {
        messages: 10,
        bytes: 10,
    };
    landing.free(ten);
    // Of all that it was sent, 20 are open each time: these ten may be among them at first.
    let handled: Vec<_> = [30, 35, 49, 50, 70]
        .map(|queued| landing.handled(10, Some(queued), 20))
        .into();
    assert_eq!(handled, [0, 0, 0, 10, 10]);
}
