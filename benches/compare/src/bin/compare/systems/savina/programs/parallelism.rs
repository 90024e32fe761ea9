//! Savina's parallelism benchmarks.

use super::{Behavior, Context, Outcome, Ref, Results, Runtime, Started};
use crate::program::{PRIMES_PER_FILTER, RADIX_BITS, TRAPEZOID_WORKERS, area, unsorted};

pub(super) async fn sieve(limit: u64, rt: &Runtime, results: Results) -> Started {
    let first = rt.spawn(Filter::new(2, results)).await?;
    for candidate in (3..limit).step_by(2) {
        first.tell(FilterMsg::Candidate(candidate)).await?;
    }

    first.tell(FilterMsg::End(0)).await?;
    Ok(1)
}

struct Filter {
    primes: Vec<u64>,
    next: Option<Ref<Self>>,
    results: Results,
}

enum FilterMsg {
    Candidate(u64),
    /// The sum of the primes of the earlier filters.
    End(u64),
}

impl Filter {
    fn new(prime: u64, results: Results) -> Self {
        Self {
            primes: vec![prime],
            next: None,
            results,
        }
    }
}

impl Behavior for Filter {
    type Msg = FilterMsg;

    async fn handle(&mut self, msg: FilterMsg, mut ctx: Context<'_, Self>) -> Outcome {
        let with_own = |sum: u64| sum + self.primes.iter().sum::<u64>();
        match (msg, &self.next) {
            (FilterMsg::Candidate(n), _) if self.primes.iter().any(|prime| n % prime == 0) => {}
            (FilterMsg::Candidate(n), Some(next)) => next.tell(FilterMsg::Candidate(n)).await?,
            (FilterMsg::Candidate(n), None) if self.primes.len() < PRIMES_PER_FILTER => {
                self.primes.push(n);
            }
            (FilterMsg::Candidate(n), None) => {
                self.next = Some(ctx.spawn(Self::new(n, self.results.clone())).await?);
            }
            (FilterMsg::End(sum), Some(next)) => next.tell(FilterMsg::End(with_own(sum))).await?,
            (FilterMsg::End(sum), None) => self.results.report(with_own(sum))?,
        }

        Ok(())
    }
}

pub(super) async fn radix_sort(count: u64, rt: &Runtime, results: Results) -> Started {
    let validator = Stage::Validator {
        previous: 0,
        sum: 0,
        results,
    };

    let mut next = rt
        .spawn(Sorter {
            left: count,
            stage: validator,
        })
        .await?;

    for bit in (0..RADIX_BITS).rev() {
        let stage = Stage::Bit {
            bit,
            held: Vec::new(),
            next,
        };
        next = rt.spawn(Sorter { left: count, stage }).await?;
    }

    for value in unsorted(count) {
        next.tell(value).await?;
    }

    Ok(1)
}

struct Sorter {
    /// The number of values that have not arrived.
    left: u64,
    stage: Stage,
}

enum Stage {
    /// Forwards the values without `bit` at once, and the others at the end.
    Bit {
        bit: u32,
        held: Vec<u64>,
        next: Ref<Sorter>,
    },
    Validator {
        previous: u64,
        sum: u64,
        results: Results,
    },
}

impl Behavior for Sorter {
    type Msg = u64;

    async fn handle(&mut self, value: u64, _: Context<'_, Self>) -> Outcome {
        self.left -= 1;
        match &mut self.stage {
            Stage::Bit { bit, held, next } => {
                match value >> *bit & 1 {
                    0 => next.tell(value).await?,
                    _ => held.push(value),
                }

                if self.left == 0 {
                    for value in held.drain(..) {
                        next.tell(value).await?;
                    }
                }
            }
            Stage::Validator { previous, .. } if value < *previous => {
                return Err("the values are not sorted".into());
            }
            Stage::Validator {
                previous,
                sum,
                results,
            } => {
                *previous = value;
                *sum += value;
                if self.left == 0 {
                    results.report(*sum)?;
                }
            }
        }

        Ok(())
    }
}

pub(super) async fn trapezoid(pieces: u64, rt: &Runtime, results: Results) -> Started {
    for worker in 0..TRAPEZOID_WORKERS {
        let integrator = rt.spawn(Integrator(results.clone())).await?;
        integrator.tell((worker, pieces)).await?;
    }
    Ok(TRAPEZOID_WORKERS)
}

struct Integrator(Results);

impl Behavior for Integrator {
    /// The arguments of [`area`].
    type Msg = (u64, u64);

    async fn handle(
        &mut self,
        (worker, pieces): (u64, u64),
        mut ctx: Context<'_, Self>,
    ) -> Outcome {
        ctx.stop();
        self.0.report(area(worker, pieces))
    }
}
