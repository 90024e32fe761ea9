//! The gRPC adapter.

use tonic::{Request, Response, Status};

use crate::inventory::{Error, Inventory, Stock};
use proto::{ItemRequest, ReserveRequest};

#[allow(
    clippy::allow_attributes_without_reason,
    clippy::too_many_lines,
    unused_qualifications,
    reason = "generated code"
)]
pub mod proto {
    tonic::include_proto!("shop");
}

pub struct InventoryService(pub Inventory);

type StockResult = Result<Response<proto::Stock>, Status>;

#[tonic::async_trait]
impl proto::inventory_server::Inventory for InventoryService {
    async fn get(&self, request: Request<ItemRequest>) -> StockResult {
        let ItemRequest { sku } = request.into_inner();
        let stock = self.0.get(&sku).await?;
        Ok(stock.into())
    }

    async fn reserve(&self, request: Request<ReserveRequest>) -> StockResult {
        let ReserveRequest { sku, quantity } = request.into_inner();
        let stock = self.0.reserve(&sku, quantity).await?;
        Ok(stock.into())
    }

    async fn recount(&self, request: Request<ItemRequest>) -> StockResult {
        let ItemRequest { sku } = request.into_inner();
        let stock = self.0.recount(&sku).await?;
        Ok(stock.into())
    }
}

impl From<Stock> for Response<proto::Stock> {
    fn from(stock: Stock) -> Self {
        Self::new(proto::Stock {
            available: stock.available,
            time_left_ms: stock.time_left_ms,
        })
    }
}

impl From<Error> for Status {
    fn from(error: Error) -> Self {
        let message = error.to_string();
        match error {
            Error::ZeroQuantity => Self::invalid_argument(message),
            Error::UnknownItem => Self::not_found(message),
            Error::OutOfStock { .. } => Self::failed_precondition(message),
            Error::DeadlineExceeded => Self::deadline_exceeded(message),
            Error::Ask(error) => error.into(),
        }
    }
}
