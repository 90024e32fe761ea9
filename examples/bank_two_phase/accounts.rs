//! [`Accounts`]: money in a file or a PostgreSQL database.

use std::error::Error;
use std::sync::Arc;

use greenroom::prelude::*;
use greenroom_protocols::journal::Journals;
use greenroom_protocols::postgres::Postgres;
use greenroom_protocols::two_phase::{Database, Party, Rows, Seat, Settings, SqlWork, Table, Work};
use serde::{Deserialize, Serialize};
use tokio_postgres::{Client, NoTls};

/// Changes the one account that there is by so many cents.
#[derive(Serialize, Deserialize)]
pub struct Change(pub i64);

const SHORT: &str = "there is not so much money";

impl Work for Change {
    type Row = i64;

    fn perform(&self, accounts: &mut Rows<'_, i64>) -> ActorResult {
        let cents = accounts.get("shop")?.unwrap_or_default() + self.0;
        match cents {
            ..0 => Err(Failure::message(SHORT)),
            _ => Ok(accounts.put("shop", cents)?),
        }
    }
}

impl SqlWork for Change {
    async fn perform(&self, database: &Client) -> ActorResult {
        let change = "UPDATE accounts SET cents = cents + $1 WHERE cents + $1 >= 0";
        match database.execute(change, &[&self.0]).await? {
            0 => Err(Failure::message(SHORT)),
            _ => Ok(()),
        }
    }
}

/// Money in one place.
pub enum Accounts {
    File(Arc<Table<Change>>, Seat<Table<Change>>),
    Postgres(Client, Seat<Database<Change>>),
}

impl Accounts {
    pub async fn in_file(
        system: &System,
        party: &Party<Change>,
        journals: &Journals,
    ) -> Result<Self, Box<dyn Error>> {
        let table = Arc::new(Table::new(journals.journal(party.name())));
        let settings = Settings::default();
        let seat = party.open(system, Arc::clone(&table), settings).await?;
        Ok(Self::File(table, seat))
    }

    pub async fn in_database(
        system: &System,
        party: &Party<Change>,
        server: &str,
    ) -> Result<Self, Box<dyn Error>> {
        let name = party.name();
        let create = format!("CREATE DATABASE {name}");
        let created = connect(server.to_owned())
            .await?
            .execute(&create, &[])
            .await;
        // Unless an earlier process has made it.
        let is_new = created.is_ok();
        let address = server.replace("dbname=postgres", &format!("dbname={name}"));
        let client = connect(address.clone()).await?;
        if is_new {
            let account = "CREATE TABLE accounts (cents bigint); INSERT INTO accounts VALUES (0)";
            client.batch_execute(account).await?;
        }
        let database = Arc::new(Database::new(&Postgres::new(&address)?));
        let seat = party.open(system, database, Settings::default()).await?;
        Ok(Self::Postgres(client, seat))
    }

    /// What is there, once nobody is in doubt any more.
    pub async fn cents(&self) -> Result<i64, Box<dyn Error>> {
        match self {
            Self::File(table, seat) => {
                seat.settled().await?;
                Ok(table.rows().await.get("shop").copied().unwrap_or_default())
            }
            Self::Postgres(client, seat) => {
                seat.settled().await?;
                let row = client.query_one("SELECT cents FROM accounts", &[]).await?;
                Ok(row.get(0))
            }
        }
    }
}

async fn connect(address: String) -> Result<Client, tokio_postgres::Error> {
    let (client, connection) = tokio_postgres::connect(&address, NoTls).await?;
    tokio::spawn(connection);
    Ok(client)
}
