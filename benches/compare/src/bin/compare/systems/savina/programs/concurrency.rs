//! Savina's concurrency benchmarks.

use super::{Behavior, Context, Outcome, Ref, Reply, Results, Runtime, Started};
use crate::program::{ACCOUNTS, INITIAL_BALANCE, PHILOSOPHERS, transfers};

pub(super) async fn philosophers(rounds: u64, rt: &Runtime, results: Results) -> Started {
    let arbitrator = Arbitrator {
        is_taken: [false; PHILOSOPHERS],
        meals: 0,
        exited: 0,
        results,
    };

    let arbitrator = rt.spawn(arbitrator).await?;
    let mut philosophers = Vec::new();
    for seat in 0..PHILOSOPHERS {
        let arbitrator = arbitrator.clone();
        philosophers.push(
            rt.spawn(Philosopher {
                seat,
                rounds,
                arbitrator,
            })
            .await?,
        );
    }

    for philosopher in &philosophers {
        philosopher.tell(PhilosopherMsg::Start).await?;
    }

    Ok(1)
}

struct Philosopher {
    seat: usize,
    /// The meals that are left.
    rounds: u64,
    arbitrator: Ref<Arbitrator>,
}

enum PhilosopherMsg {
    Start,
    Denied,
    Eat,
}

impl Behavior for Philosopher {
    type Msg = PhilosopherMsg;

    async fn handle(&mut self, msg: PhilosopherMsg, mut ctx: Context<'_, Self>) -> Outcome {
        if let PhilosopherMsg::Start | PhilosopherMsg::Denied = msg {
            let hungry = ArbitratorMsg::Hungry(self.seat, ctx.myself());
            return self.arbitrator.tell(hungry).await;
        }

        self.arbitrator.tell(ArbitratorMsg::Done(self.seat)).await?;
        self.rounds -= 1;

        if self.rounds > 0 {
            return ctx.myself().tell(PhilosopherMsg::Start).await;
        }

        ctx.stop();
        self.arbitrator.tell(ArbitratorMsg::Exit).await
    }
}

struct Arbitrator {
    /// The forks. A philosopher needs the one at its seat and the next.
    is_taken: [bool; PHILOSOPHERS],
    meals: u64,
    exited: usize,
    results: Results,
}

enum ArbitratorMsg {
    Hungry(usize, Ref<Philosopher>),
    Done(usize),
    Exit,
}

impl Behavior for Arbitrator {
    type Msg = ArbitratorMsg;

    async fn handle(&mut self, msg: ArbitratorMsg, _: Context<'_, Self>) -> Outcome {
        let forks = |seat: usize| [seat, (seat + 1) % PHILOSOPHERS];
        match msg {
            ArbitratorMsg::Hungry(seat, philosopher) => {
                if forks(seat).iter().any(|fork| self.is_taken[*fork]) {
                    return philosopher.tell(PhilosopherMsg::Denied).await;
                }

                forks(seat)
                    .iter()
                    .for_each(|fork| self.is_taken[*fork] = true);
                philosopher.tell(PhilosopherMsg::Eat).await?;
            }
            ArbitratorMsg::Done(seat) => {
                self.meals += u64::from(forks(seat).iter().all(|fork| self.is_taken[*fork]));
                forks(seat)
                    .iter()
                    .for_each(|fork| self.is_taken[*fork] = false);
            }
            ArbitratorMsg::Exit => {
                self.exited += 1;
                if self.exited == PHILOSOPHERS {
                    self.results.report(self.meals)?;
                }
            }
        }

        Ok(())
    }
}

pub(super) async fn banking(count: u64, rt: &Runtime, results: Results) -> Started {
    let mut accounts = Vec::new();
    for _ in 0..ACCOUNTS {
        let account = Account(INITIAL_BALANCE, results.clone());
        accounts.push(rt.spawn(account).await?);
    }

    let teller = rt
        .spawn(Teller {
            accounts,
            unconfirmed: count,
        })
        .await?;
    teller.tell(TellerMsg::Start).await?;

    Ok(ACCOUNTS as u64)
}

struct Teller {
    accounts: Vec<Ref<Account>>,
    unconfirmed: u64,
}

enum TellerMsg {
    Start,
    Confirmed,
}

impl Behavior for Teller {
    type Msg = TellerMsg;

    // The confirmations arrive while it still orders transfers.
    const IS_UNBOUNDED: bool = true;

    async fn handle(&mut self, msg: TellerMsg, ctx: Context<'_, Self>) -> Outcome {
        if let TellerMsg::Start = msg {
            for (from, to, amount) in transfers(self.unconfirmed) {
                let order = AccountMsg::Send(amount, self.accounts[to].clone(), ctx.myself());
                self.accounts[from].tell(order).await?;
            }
            return Ok(());
        }

        self.unconfirmed -= 1;
        if self.unconfirmed == 0 {
            for (weight, account) in (1..).zip(&self.accounts) {
                account.tell(AccountMsg::Report { weight }).await?;
            }
        }

        Ok(())
    }
}

/// A balance. The account handles no other message until its transfer has arrived.
struct Account(u64, Results);

enum AccountMsg {
    Send(u64, Ref<Account>, Ref<Teller>),
    Receive(u64, Reply),
    Report { weight: u64 },
}

impl Behavior for Account {
    type Msg = AccountMsg;

    async fn handle(&mut self, msg: AccountMsg, _: Context<'_, Self>) -> Outcome {
        match msg {
            AccountMsg::Send(amount, to, teller) => {
                self.0 -= amount;
                to.ask(|reply| AccountMsg::Receive(amount, reply)).await?;
                teller.tell(TellerMsg::Confirmed).await?;
            }
            AccountMsg::Receive(amount, reply) => {
                self.0 += amount;
                reply.send();
            }
            AccountMsg::Report { weight } => self.1.report(weight * self.0)?,
        }

        Ok(())
    }
}
