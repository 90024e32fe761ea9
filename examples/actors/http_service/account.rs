//! One account: an actor that is alone with its balance.

use std::sync::Arc;

use greenroom::prelude::*;

use crate::store::{Account, AccountChange, AccountName, Cents, Store, StoreError, Transfer};

/// What may be on an account by deposits: far below where adding could overflow.
pub const MAX_BALANCE: Cents = 1_000_000_000_000_000;

pub enum AccountMsg {
    /// `None`: nothing was ever paid in.
    Balance(Reply<Option<Cents>>),
    /// Answered with the new balance, once it is durable.
    Deposit(Cents, Reply<Result<Cents, AccountError>>),
    /// Answered once the money has left durably: then the transfer is on its way.
    Send(AccountName, Cents, Reply<Result<Transfer, AccountError>>),
    /// Takes a transfer in, once however often it comes.
    Receive(Transfer, Reply<()>),
}

/// A request that the account's state does not allow.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum AccountError {
    InsufficientFunds,
    BalanceLimitExceeded,
    NotFound,
}

pub struct AccountActor {
    name: AccountName,
    store: Arc<dyn Store>,
    /// What is durable; `None` as long as there is no such account.
    account: Option<Account>,
}

impl AccountActor {
    pub fn new(name: AccountName, store: Arc<dyn Store>) -> Self {
        Self {
            name,
            store,
            account: None,
        }
    }

    /// Makes a change durable. An error leaves open whether it is, so it fails the actor: the next
    /// one loads what is really there.
    async fn commit(
        &mut self,
        account: Account,
        outgoing: Option<Transfer>,
        incoming: Option<String>,
    ) -> Result<bool, Failure> {
        let change = AccountChange {
            name: self.name.clone(),
            account,
            outgoing,
            incoming,
        };
        let is_applied = self.store.commit(change).await.map_err(store_failure)?;
        if is_applied {
            self.account = Some(account);
        }
        Ok(is_applied)
    }

    async fn deposit(&mut self, amount: Cents) -> Result<Result<Cents, AccountError>, Failure> {
        let mut account = self.account.unwrap_or_default();
        if account.balance + amount > MAX_BALANCE {
            return Ok(Err(AccountError::BalanceLimitExceeded));
        }
        account.balance += amount;
        self.commit(account, None, None).await?;
        Ok(Ok(account.balance))
    }

    async fn send(
        &mut self,
        to: AccountName,
        amount: Cents,
    ) -> Result<Result<Transfer, AccountError>, Failure> {
        let Some(mut account) = self.account else {
            return Ok(Err(AccountError::NotFound));
        };
        let Some(remaining) = account.balance.checked_sub(amount) else {
            return Ok(Err(AccountError::InsufficientFunds));
        };
        let id = format!("{}:{}", self.name, account.transfers_sent);
        let transfer = Transfer { id, to, amount };
        account.balance = remaining;
        account.transfers_sent += 1;
        self.commit(account, Some(transfer.clone()), None).await?;
        Ok(Ok(transfer))
    }

    async fn receive(&mut self, transfer: Transfer) -> ActorResult {
        let mut account = self.account.unwrap_or_default();
        // Money that has left its sender can't be refused any more.
        account.balance += transfer.amount;
        self.commit(account, None, Some(transfer.id)).await?;
        Ok(())
    }
}

#[expect(clippy::needless_pass_by_value, reason = "what `map_err` calls")]
fn store_failure(error: StoreError) -> Failure {
    Failure::message(format!("store: {error}"))
}

impl Actor for AccountActor {
    type Msg = AccountMsg;

    async fn started(&mut self, _ctx: &mut Context<Self>) -> ActorResult {
        self.account = self.store.load(&self.name).await.map_err(store_failure)?;
        Ok(())
    }

    async fn handle(&mut self, msg: AccountMsg, _ctx: &mut Context<Self>) -> ActorResult {
        match msg {
            AccountMsg::Balance(reply) => reply.send(self.account.map(|account| account.balance)),
            AccountMsg::Deposit(amount, reply) => reply.send(self.deposit(amount).await?),
            AccountMsg::Send(to, amount, reply) => reply.send(self.send(to, amount).await?),
            AccountMsg::Receive(transfer, reply) => {
                self.receive(transfer).await?;
                reply.send(());
            }
        }
        Ok(())
    }
}
