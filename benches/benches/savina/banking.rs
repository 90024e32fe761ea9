//! Savina's Banking: a teller orders transfers between accounts. The source account handles no
//! other message until the destination confirms the deposit.
//!
//! Verifies that each final balance matches a sequential execution of the same transfers, and
//! therefore that the total is conserved.

use greenroom::prelude::*;
use greenroom_benches::{BoxError, check_eq};

use crate::PROGRAM_TIMEOUT;
use crate::random::Random;

/// Savina's A.
const ACCOUNTS: usize = 1_000;

/// Savina's N.
pub(crate) const TRANSFERS: u64 = 50_000;

/// Maximum amount of one transfer. Amounts are integers here and floating-point numbers in Savina.
const MAX_AMOUNT: usize = 1_000;

/// Large enough for one account to fund every transfer, so that their order does not matter.
const INITIAL_BALANCE: u64 = TRANSFERS * MAX_AMOUNT as u64;

/// Savina's seed.
const SEED: u64 = 123_456;

pub(crate) async fn run() -> Result<(), BoxError> {
    let system = System::new("banking");
    let mut accounts = Vec::new();
    for number in 0..ACCOUNTS {
        let account = || Account {
            balance: INITIAL_BALANCE,
        };
        accounts.push(system.spawn(format!("account-{number}"), account).await?);
    }
    let teller_accounts = accounts.clone();
    // The teller's mailbox must hold all confirmations. They arrive while the teller is still
    // waiting for capacity in the accounts' mailboxes, so a smaller one could deadlock.
    let teller = system
        .spawn("teller", move || Teller::new(teller_accounts.clone()))
        .mailbox(|mailbox| mailbox.capacity(TRANSFERS as usize))
        .await?;
    let confirmed = teller
        .ask(TellerMsg::Start)
        .timeout(PROGRAM_TIMEOUT)
        .await?;
    check_eq("confirmed transfers", confirmed, TRANSFERS)?;

    let expected = expected_balances();
    check_eq(
        "total of the expected balances",
        expected.iter().sum(),
        INITIAL_BALANCE * ACCOUNTS as u64,
    )?;
    for (account, expected) in accounts.iter().zip(expected) {
        let balance = account.ask(AccountMsg::Balance).await?;
        check_eq("account balance", balance, expected)?;
    }
    system.shutdown().await?;
    Ok(())
}

/// A transfer, always to a higher-numbered account so that accounts cannot wait in a cycle.
struct Transfer {
    from: usize,
    to: usize,
    amount: u64,
}

fn transfers() -> impl Iterator<Item = Transfer> {
    let mut random = Random::new(SEED);
    (0..TRANSFERS).map(move |_| {
        let from = random.next_below(ACCOUNTS / 10 * 8);
        let to = from + random.next_below(ACCOUNTS - from).max(1);
        let amount = 1 + random.next_below(MAX_AMOUNT) as u64;
        Transfer { from, to, amount }
    })
}

/// Returns the balances after applying all transfers sequentially.
fn expected_balances() -> Vec<u64> {
    let mut balances = vec![INITIAL_BALANCE; ACCOUNTS];
    for Transfer { from, to, amount } in transfers() {
        balances[from] -= amount;
        balances[to] += amount;
    }
    balances
}

enum TellerMsg {
    /// Orders all transfers. The reply is the number of transfers, sent once all are confirmed.
    Start(Reply<u64>),
    Confirmed,
}

struct Teller {
    accounts: Vec<ActorRef<AccountMsg>>,
    confirmed: u64,
    on_finish: Option<Reply<u64>>,
}

impl Teller {
    fn new(accounts: Vec<ActorRef<AccountMsg>>) -> Self {
        Self {
            accounts,
            confirmed: 0,
            on_finish: None,
        }
    }
}

impl Actor for Teller {
    type Msg = TellerMsg;

    async fn handle(&mut self, message: TellerMsg, ctx: &mut Context<Self>) -> ActorResult {
        match message {
            TellerMsg::Start(reply) => {
                self.on_finish = Some(reply);
                for Transfer { from, to, amount } in transfers() {
                    let order = AccountMsg::Send {
                        amount,
                        to: self.accounts[to].clone(),
                        teller: ctx.myself(),
                    };
                    self.accounts[from].tell(order).await?;
                }
            }
            TellerMsg::Confirmed => {
                self.confirmed += 1;
                if self.confirmed == TRANSFERS
                    && let Some(reply) = self.on_finish.take()
                {
                    reply.send(self.confirmed);
                }
            }
        }
        Ok(())
    }
}

enum AccountMsg {
    Send {
        amount: u64,
        to: ActorRef<Self>,
        teller: ActorRef<TellerMsg>,
    },
    Receive(u64, Reply<()>),
    Balance(Reply<u64>),
}

struct Account {
    balance: u64,
}

impl Actor for Account {
    type Msg = AccountMsg;

    async fn handle(&mut self, message: AccountMsg, _: &mut Context<Self>) -> ActorResult {
        match message {
            AccountMsg::Send { amount, to, teller } => {
                let remaining = self.balance.checked_sub(amount);
                self.balance =
                    remaining.ok_or_else(|| Failure::message("insufficient account balance"))?;
                let receive = |reply| AccountMsg::Receive(amount, reply);
                to.ask(receive).timeout(PROGRAM_TIMEOUT).await?;
                teller.tell(TellerMsg::Confirmed).await?;
            }
            AccountMsg::Receive(amount, reply) => {
                self.balance += amount;
                reply.send(());
            }
            AccountMsg::Balance(reply) => reply.send(self.balance),
        }
        Ok(())
    }
}
