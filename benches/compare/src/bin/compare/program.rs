//! The programs of the Savina suite, their parameters and their expected results.
//!
//! Source: Shams Imam and Vivek Sarkar, "Savina: An Actor Benchmark Suite" (AGERE 2014). The
//! parameters are the defaults of its source code. `greenroom_savina.erl` repeats the constants.

/// The number of actors in `fork_join`.
pub(crate) const FORK_JOIN_ACTORS: u64 = 60;
pub(crate) const RING_SIZE: u64 = 100;
pub(crate) const CHAMENEOS: u64 = 100;
pub(crate) const BIG_ACTORS: usize = 120;
pub(crate) const PHILOSOPHERS: usize = 20;
pub(crate) const ACCOUNTS: usize = 1_000;
/// Enough for one account to fund all transfers, so that their order does not matter.
pub(crate) const INITIAL_BALANCE: u64 = 1_000_000_000;
pub(crate) const PRIMES_PER_FILTER: usize = 1_000;
/// The number of bits that `radix_sort` sorts by, with one actor each.
pub(crate) const RADIX_BITS: u32 = 60;
pub(crate) const TRAPEZOID_WORKERS: u64 = 100;

/// A program of the suite. Its size is the parameter that Savina calls N, or the number of rounds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Program {
    PingPong,
    Counting,
    ForkJoin,
    ForkJoinCreate,
    ThreadRing,
    Chameneos,
    Big,
    Fibonacci,
    Philosophers,
    Banking,
    Sieve,
    RadixSort,
    Trapezoid,
}

/// Each program in the order of the enum, with its name, its size, the size of a smoke test, and a
/// description that starts with its group.
#[rustfmt::skip]
pub(crate) const PROGRAMS: [(Program, &str, u64, u64, &str); 13] = [
    (Program::PingPong, "savina_ping_pong", 40_000, 400,
     "micro: two actors exchange 40,000 pings and pongs"),
    (Program::Counting, "savina_counting", 1_000_000, 3_000,
     "micro: one actor sends a million increments to another"),
    (Program::ForkJoin, "savina_fork_join", 10_000, 100,
     "micro: 60 actors get 10,000 messages each"),
    (Program::ForkJoinCreate, "savina_fork_join_create", 40_000, 400,
     "micro: 40,000 actors start, get one message and stop"),
    (Program::ThreadRing, "savina_thread_ring", 100_000, 1_050,
     "micro: a token makes 100,000 hops in a ring of 100 actors"),
    (Program::Chameneos, "savina_chameneos", 200_000, 500,
     "micro: 100 actors meet 200,000 times through one broker"),
    (Program::Big, "savina_big", 20_000, 20,
     "micro: 120 actors ping random peers 20,000 times each"),
    (Program::Fibonacci, "savina_fibonacci", 25, 12,
     "micro: the 25th Fibonacci number, with one actor per call"),
    (Program::Philosophers, "savina_philosophers", 10_000, 20,
     "concurrency: 20 philosophers get forks from an arbitrator 10,000 times each"),
    (Program::Banking, "savina_banking", 50_000, 2_000,
     "concurrency: 50,000 synchronous transfers between 1,000 accounts"),
    (Program::Sieve, "savina_sieve", 100_000, 9_000,
     "parallelism: a pipeline of filters finds the primes below 100,000"),
    (Program::RadixSort, "savina_radix_sort", 100_000, 1_500,
     "parallelism: a pipeline of 60 actors sorts 100,000 numbers"),
    (Program::Trapezoid, "savina_trapezoid", 10_000_000, 10_000,
     "parallelism: 100 workers integrate a function in 10 million pieces"),
];

impl Program {
    pub(crate) const fn name(self) -> &'static str {
        PROGRAMS[self as usize].1
    }

    pub(crate) const fn size(self) -> u64 {
        PROGRAMS[self as usize].2
    }

    pub(crate) const fn smoke_test_size(self) -> u64 {
        PROGRAMS[self as usize].3
    }

    pub(crate) const fn title(self) -> &'static str {
        PROGRAMS[self as usize].4
    }

    /// Computes without actors what the program must return for `size`.
    pub(crate) fn expected_result(self, size: u64) -> u64 {
        match self {
            Self::PingPong | Self::Counting | Self::ForkJoinCreate => size,
            Self::ForkJoin => FORK_JOIN_ACTORS * size,
            // The sum of the positions that the token has visited.
            Self::ThreadRing => (0..=size).map(|hop| hop % RING_SIZE).sum(),
            Self::Chameneos => 2 * size,
            Self::Big => BIG_ACTORS as u64 * size,
            Self::Fibonacci => (0..size).fold((0, 1), |(a, b), _| (b, a + b)).0,
            Self::Philosophers => PHILOSOPHERS as u64 * size,
            Self::Banking => {
                let mut balances = [INITIAL_BALANCE; ACCOUNTS];
                for (from, to, amount) in transfers(size) {
                    balances[from] -= amount;
                    balances[to] += amount;
                }

                (1..)
                    .zip(balances)
                    .map(|(weight, balance)| weight * balance)
                    .sum()
            }
            Self::Sieve => {
                let is_prime = |n: &u64| (2..=n.isqrt()).all(|divisor| !n.is_multiple_of(divisor));
                (2..size).filter(is_prime).sum()
            }
            Self::RadixSort => unsorted(size).sum(),
            Self::Trapezoid => (0..TRAPEZOID_WORKERS)
                .map(|worker| area(worker, size))
                .sum(),
        }
    }
}

/// Savina's generator of 16-bit numbers, which gives all implementations the same messages.
pub(crate) struct Random(pub(crate) u64);

impl Random {
    pub(crate) fn next_below(&mut self, bound: usize) -> usize {
        self.0 = (self.0 * 1_309 + 13_849) & 0xffff;
        self.0 as usize % bound
    }
}

/// Returns the source, the destination and the amount of each transfer. The destination has the
/// higher number, so accounts cannot wait in a cycle. Savina's amounts are floating-point numbers.
pub(crate) fn transfers(count: u64) -> impl Iterator<Item = (usize, usize, u64)> {
    let mut random = Random(123_456);
    (0..count).map(move |_| {
        let from = random.next_below(ACCOUNTS / 10 * 8);
        let to = from + random.next_below(ACCOUNTS - from).max(1);
        (from, to, 1 + random.next_below(1_000) as u64)
    })
}

/// Returns the input of `radix_sort`.
pub(crate) fn unsorted(count: u64) -> impl Iterator<Item = u64> {
    let mut random = Random(2_048);
    (0..count).map(move |_| random.next_below(usize::MAX) as u64)
}

/// Integrates the share of `worker` of the interval from 1 to 5, which has `pieces` in total.
/// Returns the absolute value in billionths, so that the order of the sum does not matter.
pub(crate) fn area(worker: u64, pieces: u64) -> u64 {
    let f = |x: f64| (x * x * x - 1.0).sin() / (x + 1.0) * (1.0 + (2.0 * x).sqrt().exp()).sqrt();
    let width = 4.0 / pieces as f64;
    let share = pieces / TRAPEZOID_WORKERS;
    let lefts = (worker * share..(worker + 1) * share).map(|piece| 1.0 + piece as f64 * width);
    let area: f64 = lefts.map(|x| 0.5 * (f(x) + f(x + width)) * width).sum();
    (area.abs() * 1e9).round() as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn programs_are_in_the_order_of_the_enum() {
        for (index, (program, ..)) in PROGRAMS.into_iter().enumerate() {
            assert_eq!(program as usize, index);
        }
    }

    #[test]
    fn expected_results_match_known_values() {
        assert_eq!(Program::Fibonacci.expected_result(25), 75_025);
        assert_eq!(Program::Sieve.expected_result(100), 1_060);
    }
}
