//! The [`Store`] trait, the data that it persists, and an in-memory implementation.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;
use std::sync::Mutex;

use async_trait::async_trait;
use serde::Serialize;

/// An amount of money in the smallest currency unit.
pub type Cents = u64;

/// An account name: 1 to 32 characters from `a-z`, `0-9` and `-`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct AccountName(String);

impl AccountName {
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for AccountName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl FromStr for AccountName {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let is_allowed = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-');
        if (1..=32).contains(&text.len()) && text.bytes().all(is_allowed) {
            Ok(Self(text.to_owned()))
        } else {
            Err("account name must be 1 to 32 characters from a-z, 0-9 and `-`".to_owned())
        }
    }
}

/// The persisted state of an account.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Account {
    pub balance: Cents,
    /// The number of transfers sent so far, from which the next transfer id is derived.
    pub transfers_sent: u64,
}

/// A pending transfer: the sender has been debited, but the recipient has not been credited yet.
#[derive(Debug, Clone, PartialEq)]
pub struct Transfer {
    pub id: String,
    pub to: AccountName,
    pub amount: Cents,
}

/// An update to one account, with the transfer that it creates or completes, if any.
pub struct AccountChange {
    pub name: AccountName,
    pub account: Account,
    pub outgoing: Option<Transfer>,
    /// The id of the pending transfer that this change completes.
    pub incoming: Option<String>,
}

/// A storage error. The change may or may not have been persisted.
pub type StoreError = Box<dyn std::error::Error + Send + Sync>;

/// Storage for accounts and pending transfers.
#[async_trait]
pub trait Store: Send + Sync + 'static {
    async fn load(&self, name: &AccountName) -> Result<Option<Account>, StoreError>;

    /// Persists `change` atomically. Returns `false` and changes nothing if `change.incoming` is no
    /// longer pending, which means that it has already been applied.
    async fn commit(&self, change: AccountChange) -> Result<bool, StoreError>;

    /// Returns up to `limit` pending transfers.
    async fn pending(&self, limit: usize) -> Result<Vec<Transfer>, StoreError>;
}

/// An in-memory store, whose contents are lost when the process exits.
#[derive(Default)]
pub struct MemoryStore {
    tables: Mutex<Tables>,
}

#[derive(Default)]
struct Tables {
    accounts: BTreeMap<AccountName, Account>,
    transfers: BTreeMap<String, Transfer>,
}

impl MemoryStore {
    fn tables(&self) -> std::sync::MutexGuard<'_, Tables> {
        self.tables.lock().expect("the lock is not poisoned")
    }
}

#[async_trait]
impl Store for MemoryStore {
    async fn load(&self, name: &AccountName) -> Result<Option<Account>, StoreError> {
        Ok(self.tables().accounts.get(name).copied())
    }

    async fn commit(&self, change: AccountChange) -> Result<bool, StoreError> {
        let mut tables = self.tables();
        if let Some(id) = &change.incoming {
            let was_pending = tables.transfers.remove(id).is_some();
            if !was_pending {
                return Ok(false);
            }
        }

        if let Some(transfer) = change.outgoing {
            tables.transfers.insert(transfer.id.clone(), transfer);
        }

        tables.accounts.insert(change.name, change.account);
        Ok(true)
    }

    async fn pending(&self, limit: usize) -> Result<Vec<Transfer>, StoreError> {
        let tables = self.tables();
        Ok(tables.transfers.values().take(limit).cloned().collect())
    }
}
