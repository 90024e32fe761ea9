//! The actor that owns the balance of one account.

use std::sync::Arc;

use greenroom::prelude::*;

use crate::store::{Account, AccountChange, AccountName, Cents, Store, StoreError, Transfer};

/// The highest balance that deposits may reach. It is far below the point of integer overflow.
pub const MAX_BALANCE: Cents = 1_000_000_000_000_000;

pub enum AccountMsg {
    /// Replies with the balance, or `None` if the account does not exist.
    Balance(Reply<Option<Cents>>),
    /// Deposits an amount and replies with the new balance once it is durable.
    Deposit(Cents, Reply<Result<Cents, AccountError>>),
    /// Debits the account and replies with the pending transfer once both are durable.
    Send(AccountName, Cents, Reply<Result<Transfer, AccountError>>),
    /// Credits a transfer to the account. Duplicate deliveries are ignored.
    Receive(Transfer, Reply<()>),
}

/// The reason why an account rejected a request.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum AccountError {
    InsufficientFunds,
    BalanceLimitExceeded,
    NotFound,
}

pub struct AccountActor {
    name: AccountName,
    store: Arc<dyn Store>,
    /// The persisted state, or `None` if the account does not exist yet.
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

    /// Persists `change`. After a store error the outcome is unknown, so the actor fails and its
    /// next instance reloads the persisted state.
    async fn commit(&mut self, change: AccountChange) -> ActorResult {
        let account = change.account;
        let is_applied = self.store.commit(change).await.map_err(store_failure)?;

        // The store ignores the second delivery of a transfer.
        if is_applied {
            self.account = Some(account);
        }

        Ok(())
    }

    async fn deposit(&mut self, amount: Cents) -> Result<Result<Cents, AccountError>, Failure> {
        let mut account = self.account.unwrap_or_default();
        if account.balance + amount > MAX_BALANCE {
            return Ok(Err(AccountError::BalanceLimitExceeded));
        }

        account.balance += amount;
        self.commit(AccountChange {
            name: self.name.clone(),
            account,
            outgoing: None,
            incoming: None,
        })
        .await?;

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
        self.commit(AccountChange {
            name: self.name.clone(),
            account,
            outgoing: Some(transfer.clone()),
            incoming: None,
        })
        .await?;

        Ok(Ok(transfer))
    }

    async fn receive(&mut self, transfer: Transfer) -> ActorResult {
        let mut account = self.account.unwrap_or_default();
        // The sender has already been debited, so `MAX_BALANCE` is not enforced here.
        account.balance += transfer.amount;

        self.commit(AccountChange {
            name: self.name.clone(),
            account,
            outgoing: None,
            incoming: Some(transfer.id),
        })
        .await
    }
}

#[expect(clippy::needless_pass_by_value, reason = "passed to `map_err`")]
fn store_failure(error: StoreError) -> Failure {
    Failure::message(format!("account store failed: {error}"))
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
