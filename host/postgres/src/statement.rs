//! A statement with arguments that it owns, so that it can run on another thread.

use std::sync::Arc;

use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Row};

use crate::error::Error;

pub(crate) type Argument = (Box<dyn ToSql + Send + Sync>, Type);

pub(crate) fn argument(value: impl ToSql + Send + Sync + 'static, of: Type) -> Argument {
    (Box::new(value), of)
}

pub(crate) async fn query(
    client: Arc<Client>,
    statement: &'static str,
    arguments: Vec<Argument>,
) -> Result<Vec<Row>, Error> {
    let mut borrowed: Vec<(&(dyn ToSql + Sync), Type)> = Vec::new();
    for (value, of) in &arguments {
        borrowed.push((&**value, of.clone()));
    }
    Ok(client.query_typed(statement, &borrowed).await?)
}
