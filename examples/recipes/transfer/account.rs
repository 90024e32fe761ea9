//! [`Account`]: an entity that pays other accounts.

use greenroom::durable::TaskOutcome;
use greenroom::prelude::*;

pub struct Account;

/// The state is the balance in cents, or `None` if the account is not open.
#[entity(pub, name = "accounts", state = Option<u64>)]
impl Account {
    /// Opens the account with a balance of `cents`, unless it is already open.
    #[message]
    fn open(&self, cents: u64, ctx: &mut EntityContext<Self>) {
        ctx.state_mut().get_or_insert(cents);
    }

    /// Debits this account, and asks the account `to` to accept the money. Both are stored in one
    /// commit, so a crash cannot separate them.
    #[message]
    fn pay(&self, to: String, cents: u64, ctx: &mut EntityContext<Self>) -> Result<(), String> {
        let balance = ctx.state_mut().as_mut().ok_or("no such account")?;
        *balance = balance.checked_sub(cents).ok_or("insufficient funds")?;

        ctx.ask::<Self>(&to).deposit(cents).then().paid(cents);
        Ok(())
    }

    #[message]
    fn deposit(&self, cents: u64, ctx: &mut EntityContext<Self>) -> Result<(), String> {
        let balance = ctx.state_mut().as_mut().ok_or("no such account")?;
        *balance += cents;
        Ok(())
    }

    /// Receives the outcome of the deposit, and refunds the money if it was refused.
    #[message]
    fn paid(&self, cents: u64, outcome: TaskOutcome<()>, ctx: &mut EntityContext<Self>) {
        match outcome {
            TaskOutcome::Refused(_) => *ctx.state_mut().get_or_insert(0) += cents,
            // It is unknown only if an operator has discarded the message, and a refund could then
            // create money.
            TaskOutcome::Done(()) | TaskOutcome::Unknown(_) => {}
        }
    }

    #[message]
    fn balance(&self, ctx: &mut EntityContext<Self>) -> Option<u64> {
        *ctx.state()
    }
}
