//! The set of accounts: one keyed actor per account name, and a relay that delivers pending
//! transfers.

use std::sync::Arc;
use std::time::Duration;

use greenroom::KeyedActors;
use greenroom::prelude::*;

use crate::account::{AccountActor, AccountMsg};
use crate::store::{AccountName, Store, Transfer};

/// Configuration of the account actors.
pub struct AccountsConfig {
    pub store: Arc<dyn Store>,
    /// The idle time after which an account is removed from memory.
    pub passivate_after: Duration,
    /// The maximum number of queued requests per account.
    pub mailbox_capacity: usize,
}

/// A handle for sending requests to accounts by name.
#[derive(Clone)]
pub struct Accounts(KeyedActors<AccountName, AccountMsg>);

impl Accounts {
    pub async fn start(system: &System, config: AccountsConfig) -> Result<Self, SpawnError> {
        let AccountsConfig {
            store,
            passivate_after,
            mailbox_capacity,
        } = config;

        let actor_store = Arc::clone(&store);
        let actors = system
            .keyed_actors("accounts", move |name: &AccountName| {
                AccountActor::new(name.clone(), Arc::clone(&actor_store))
            })
            .passivate_after(passivate_after)
            .mailbox(move |mailbox| {
                mailbox
                    .capacity(mailbox_capacity)
                    .overflow(Overflow::Reject)
            })
            .await?;
        let accounts = Self(actors);

        let relay_accounts = accounts.clone();
        let factory = move || TransferRelay {
            accounts: relay_accounts.clone(),
            store: Arc::clone(&store),
        };
        system.spawn("transfer-relay", factory).await?;

        Ok(accounts)
    }

    pub async fn ask<R: Send + 'static>(
        &self,
        name: &AccountName,
        make_message: impl FnOnce(Reply<R>) -> AccountMsg,
    ) -> Result<R, AskError> {
        // Every account name is a valid key, so this fails only after the system has shut down.
        let account = self.0.get(name).map_err(|_| AskError::Stopped)?;
        account.ask(make_message).await
    }

    /// Delivers `transfer` to its recipient. If this fails, the relay retries later.
    pub async fn deliver(&self, transfer: &Transfer) -> Result<(), AskError> {
        let receive = |reply| AccountMsg::Receive(transfer.clone(), reply);
        self.ask(&transfer.to, receive).await
    }
}

/// An actor that redelivers transfers left pending by a crash or by a full recipient mailbox.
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

    async fn handle(&mut self, _tick: Tick, ctx: &mut Context<Self>) -> ActorResult {
        // After a store error, the next tick tries again.
        let pending = self.store.pending(1_000).await.unwrap_or_default();
        for transfer in pending {
            // A backlog could outlast the stop grace period. The next process delivers the rest.
            if ctx.myself().is_stopped() {
                break;
            }

            // A transfer that fails stays pending and is retried on the next tick.
            let _ = self.accounts.deliver(&transfer).await;
        }

        Ok(())
    }
}
