//! [`Accounts`]: a two-phase commit participant backed by a file or a PostgreSQL database.

use std::error::Error;
use std::sync::Arc;

use greenroom::postgres::Postgres;
use greenroom::prelude::*;
use greenroom::two_phase::{
    Participant, ParticipantKey, PostgresResource, SqlOperation, TableOperation, TableTransaction,
    TransactionalTable,
};
use greenroom_launcher::kill_self;
use serde::{Deserialize, Serialize};
use tokio_postgres::{Client, NoTls};

/// An operation that adds a signed number of cents to the participant's only account.
#[derive(Serialize, Deserialize)]
pub struct AdjustBalance {
    pub cents: i64,
    /// Whether the process is killed when the participant begins to prepare it.
    pub crashes: bool,
}

impl AdjustBalance {
    fn change(&self) -> i64 {
        if self.crashes {
            kill_self();
        }
        self.cents
    }
}

const INSUFFICIENT_FUNDS: &str = "insufficient funds";

impl TableOperation for AdjustBalance {
    type Row = i64;

    fn execute(&self, accounts: &mut TableTransaction<'_, i64>) -> ActorResult {
        let cents = accounts.get("shop")?.unwrap_or_default() + self.change();
        if cents < 0 {
            return Err(Failure::message(INSUFFICIENT_FUNDS));
        }

        accounts.put("shop", cents)?;
        Ok(())
    }
}

impl SqlOperation for AdjustBalance {
    async fn execute(&self, database: &Client) -> ActorResult {
        let sql = "UPDATE accounts SET cents = cents + $1 WHERE cents + $1 >= 0";
        let updated_rows = database.execute(sql, &[&self.change()]).await?;
        if updated_rows == 0 {
            return Err(Failure::message(INSUFFICIENT_FUNDS));
        }

        Ok(())
    }
}

/// One database and its two-phase commit participant.
pub enum Accounts {
    File {
        table: Arc<TransactionalTable<AdjustBalance>>,
        participant: Participant<TransactionalTable<AdjustBalance>>,
    },
    Postgres {
        client: Client,
        participant: Participant<PostgresResource<AdjustBalance>>,
    },
}

impl Accounts {
    pub async fn open_file(
        cluster: &Cluster,
        key: &ParticipantKey<AdjustBalance>,
    ) -> Result<Self, Box<dyn Error>> {
        let table = Arc::new(TransactionalTable::new(cluster.journal(key.name())?));
        let participant = cluster.participant(key, Arc::clone(&table)).await?;
        Ok(Self::File { table, participant })
    }

    pub async fn open_postgres(
        cluster: &Cluster,
        key: &ParticipantKey<AdjustBalance>,
        server: &str,
    ) -> Result<Self, Box<dyn Error>> {
        let name = key.name();
        let create = format!("CREATE DATABASE {name}");
        let created = connect(server.to_owned())
            .await?
            .execute(&create, &[])
            .await;
        // `CREATE DATABASE` fails if an earlier process has already created the database.
        let is_new = created.is_ok();

        let address = server.replace("dbname=postgres", &format!("dbname={name}"));
        let client = connect(address.clone()).await?;
        if is_new {
            let schema = "CREATE TABLE accounts (cents bigint); INSERT INTO accounts VALUES (0)";
            client.batch_execute(schema).await?;
        }

        let database = Arc::new(PostgresResource::new(&Postgres::new(&address)?));
        let participant = cluster.participant(key, database).await?;
        Ok(Self::Postgres {
            client,
            participant,
        })
    }

    /// Waits until no transaction is in doubt, then returns the balance.
    pub async fn balance(&self) -> Result<i64, Box<dyn Error>> {
        match self {
            Self::File { table, participant } => {
                participant.wait_idle().await?;
                Ok(table.rows().await.get("shop").copied().unwrap_or_default())
            }
            Self::Postgres {
                client,
                participant,
            } => {
                participant.wait_idle().await?;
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
