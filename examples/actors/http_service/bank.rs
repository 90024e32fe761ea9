//! All accounts: an entity for each name, and the courier between them.

use std::sync::Arc;
use std::time::Duration;

use greenroom::Entities;
use greenroom::prelude::*;

use crate::account::{AccountActor, AccountMsg};
use crate::store::{AccountName, Store, Transfer};

/// How accounts are run.
pub struct AccountsConfig {
    pub store: Arc<dyn Store>,
    /// When an account without requests goes from memory.
    pub passivate_after: Duration,
    /// How many requests may wait for one account.
    pub mailbox_capacity: usize,
}

/// How the rest of the program reaches accounts.
#[derive(Clone)]
pub struct Accounts(Entities<AccountName, AccountMsg>);

impl Accounts {
    pub async fn start(system: &System, config: AccountsConfig) -> Result<Self, SpawnError> {
        let AccountsConfig {
            store,
            mailbox_capacity: mailbox,
            ..
        } = config;
        let entity_store = Arc::clone(&store);
        let entities = system
            .entities("accounts", move |name: &AccountName| {
                AccountActor::new(name.clone(), Arc::clone(&entity_store))
            })
            .passivate_after(config.passivate_after)
            .mailbox(move |m| m.capacity(mailbox).overflow(Overflow::Reject));
        let accounts = Self(entities.await?);
        let relay_accounts = accounts.clone();
        let factory = move || TransferRelay {
            accounts: relay_accounts.clone(),
            store: Arc::clone(&store),
        };
        system.spawn("courier", factory).await?;
        Ok(accounts)
    }

    pub async fn ask<R: Send + 'static>(
        &self,
        name: &AccountName,
        make_message: impl FnOnce(Reply<R>) -> AccountMsg,
    ) -> Result<R, AskError> {
        // Each name is a key, so none is refused before the system ends.
        let account = self.0.get(name).map_err(|_| AskError::Stopped)?;
        account.ask(make_message).await
    }

    /// Brings a transfer to its receiver. When that fails the courier tries again later.
    pub async fn deliver(&self, transfer: &Transfer) -> Result<(), AskError> {
        let receive = |reply| AccountMsg::Receive(transfer.clone(), reply);
        self.ask(&transfer.to, receive).await
    }
}

/// Brings transfers to their receivers that were left on their way: by a crash in between, or since
/// the receiver had no room.
struct TransferRelay {
    accounts: Accounts,
    store: Arc<dyn Store>,
}

struct Tick;

impl Actor for TransferRelay {
    type Msg = Tick;

    async fn started(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        ctx.set_timer("first", Duration::ZERO, Tick)?;
        ctx.set_interval("next", Duration::from_secs(1), || Tick)?;
        Ok(())
    }

    async fn handle(&mut self, _tick: Tick, _ctx: &mut Context<Self>) -> ActorResult {
        let pending = self.store.pending(1_000).await;
        for transfer in pending.unwrap_or_default() {
            // What fails now is still pending in the next round.
            let _ = self.accounts.deliver(&transfer).await;
        }
        Ok(())
    }
}
