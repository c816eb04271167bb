//! The routes of the guest `account` on a PostgreSQL table, with one statement per request.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::post;

use crate::Outcome;
use crate::postgres::{self, Pool, sql};

/// The updates lock their rows in key order, so transfers cannot deadlock.
const SCHEMA: &str = "
    CREATE TABLE account (key text PRIMARY KEY, cents bigint NOT NULL CHECK (cents >= 0), transfers bigint NOT NULL);
    CREATE FUNCTION transfer(payer text, payee text, amount bigint) RETURNS void LANGUAGE plpgsql AS $$
    BEGIN
        IF payee < payer THEN UPDATE account SET cents = cents + amount WHERE key = payee; END IF;
        UPDATE account SET cents = cents - amount, transfers = transfers + 1 WHERE key = payer;
        IF payee >= payer THEN UPDATE account SET cents = cents + amount WHERE key = payee; END IF;
    END $$";
/// Each returns the body of its response.
const STATEMENTS: [&str; 3] = [
    "SELECT 'null' FROM transfer($1, $2, $3)",
    "INSERT INTO account VALUES ($1, $2, 0) ON CONFLICT (key) DO UPDATE SET cents = account.cents + $2 RETURNING 'null'",
    "SELECT json_build_array(cents, transfers)::text FROM account WHERE key = $1",
];

/// Creates the table, and serves until it is killed.
pub(crate) fn serve(url: &str) -> Outcome<()> {
    sql(url, SCHEMA)?;
    let routes = Router::new().route("/v1/grains/account/{key}/{method}", post(call));
    postgres::serve(url, &STATEMENTS, routes)
}

async fn call(
    State(pool): State<Arc<Pool>>,
    Path((key, method)): Path<(String, String)>,
    body: String,
) -> Result<String, StatusCode> {
    let row = match method.as_str() {
        "transfer" => {
            let (to, cents): (String, i64) = serde_json::from_str(&body).map_err(|_| StatusCode::BAD_REQUEST)?;
            pool.query(0, [Box::new(key), Box::new(to), Box::new(cents)]).await?
        }
        "deposit" => {
            let [cents]: [i64; 1] = serde_json::from_str(&body).map_err(|_| StatusCode::BAD_REQUEST)?;
            pool.query(1, [Box::new(key), Box::new(cents)]).await?
        }
        "statement" => pool.query(2, [Box::new(key)]).await?,
        _ => return Err(StatusCode::NOT_FOUND),
    };
    Ok(row.get(0))
}
