//! The components of one node. Both `main` and the simulation start them.

use greenroom::prelude::*;
use greenroom::saga::Sagas;

use super::cart::{Cart, Items, ORDERS};
use super::order::{self, Warehouse};
use super::popularity::{self, Popularity};

#[derive(Clone)]
pub struct Shop {
    pub carts: DurableEntities<Cart>,
    pub orders: Sagas<Items>,
    pub items: DurableEntities<Popularity>,
}

pub async fn start(cluster: Cluster, warehouse: impl Warehouse) -> anyhow::Result<Shop> {
    let order = order::definition(warehouse)?;
    let shop = Shop {
        orders: cluster.sagas(ORDERS, order).await?,
        carts: cluster.durable(|_| Cart).await?,
        items: cluster.durable(|_| Popularity).await?,
    };

    cluster.project(popularity::projection()).await?;
    Ok(shop)
}
