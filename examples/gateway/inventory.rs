//! The domain core: one actor per item, and no knowledge of any protocol.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use greenroom::DEFAULT_TIMEOUT;
use greenroom::prelude::*;
use greenroom::resilience::Deadline;
use serde::Serialize;
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};

/// The items and their initial stock. Clients cannot add keys, so the number of actors is bounded.
const CATALOG: [(&str, u32); 3] = [("apple", 100), ("pear", 100), ("plum", 100)];

/// How long a recount takes once it has the scanner.
const RECOUNT_TIME: Duration = Duration::from_millis(200);

/// The warehouse's only barcode scanner. It stands in for a slow dependency.
pub type Scanner = Arc<Mutex<()>>;

#[derive(Debug, Clone, Serialize)]
pub struct Stock {
    pub available: u32,
    /// The time until the request's deadline, as seen by the actor's handler.
    pub time_left_ms: u32,
}

/// A failed operation. Each adapter maps the variants to the codes of its protocol.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("quantity must be at least 1")]
    ZeroQuantity,
    #[error("no item has this SKU")]
    UnknownItem,
    #[error("not enough stock: {available} available")]
    OutOfStock { available: u32 },
    #[error("deadline exceeded")]
    DeadlineExceeded,
    /// The text omits the cause, which may contain a panic message.
    #[error("the inventory did not reply")]
    Ask(#[from] AskError),
}

/// The operations that the adapters call. Each ask inherits the deadline of the calling task.
#[derive(Clone)]
pub struct Inventory {
    items: Arc<HashMap<&'static str, ActorRef<ItemMsg>>>,
}

impl Inventory {
    pub async fn start(system: &System, scanner: &Scanner) -> Result<Self, SpawnError> {
        let mut items = HashMap::new();
        for (sku, available) in CATALOG {
            let scanner = Arc::clone(scanner);
            let new_item = move || Item {
                available,
                scanner: Arc::clone(&scanner),
            };
            let item = system.spawn(sku, new_item).await?;
            items.insert(sku, item);
        }

        Ok(Self {
            items: Arc::new(items),
        })
    }

    pub async fn get(&self, sku: &str) -> Result<Stock, Error> {
        Ok(self.item(sku)?.stock().await?)
    }

    pub async fn reserve(&self, sku: &str, quantity: u32) -> Result<Stock, Error> {
        if quantity == 0 {
            return Err(Error::ZeroQuantity);
        }
        self.item(sku)?.reserve(quantity).await?
    }

    pub async fn recount(&self, sku: &str) -> Result<Stock, Error> {
        self.item(sku)?.recount().await?
    }

    fn item(&self, sku: &str) -> Result<&ActorRef<ItemMsg>, Error> {
        self.items.get(sku).ok_or(Error::UnknownItem)
    }
}

/// The stock of one item. It is kept only in memory; the `http_service` example persists its state.
struct Item {
    available: u32,
    scanner: Scanner,
}

#[actor]
impl Item {
    #[message]
    fn stock(&mut self) -> Stock {
        Stock {
            available: self.available,
            time_left_ms: time_left().as_millis().try_into().unwrap_or(u32::MAX),
        }
    }

    #[message]
    fn reserve(&mut self, quantity: u32) -> Result<Stock, Error> {
        let available = self.available;
        if quantity > available {
            return Err(Error::OutOfStock { available });
        }

        self.available -= quantity;
        Ok(self.stock())
    }

    #[message]
    async fn recount(&mut self) -> Result<Stock, Error> {
        let scan = async {
            let _scanner = self.scanner.lock().await;
            sleep(RECOUNT_TIME).await;
        };

        // A deadline does not cancel a running handler. Without this timeout, the item's other
        // messages would wait for a result that nobody needs.
        timeout(time_left(), scan)
            .await
            .map_err(|_| Error::DeadlineExceeded)?;

        Ok(self.stock())
    }
}

/// Returns the time until the deadline of the message that is being handled.
fn time_left() -> Duration {
    Deadline::current().map_or(DEFAULT_TIMEOUT, Deadline::remaining)
}
