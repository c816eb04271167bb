//! An order with a small state and large libraries.

use std::sync::LazyLock;

use chrono::{DateTime, Utc};
use granary_sdk::prelude::*;
use regex::Regex;
use rust_decimal::Decimal;
use uuid::Uuid;

static EMAIL: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"^[\w.+-]+@[\w-]+\.[\w.-]+$").expect("a valid pattern"));

/// Compiles the pattern, and lets it allocate the cache that it needs for a match.
fn prepare() {
    assert!(EMAIL.is_match("name@example.com"));
}

#[derive(Serialize, Deserialize)]
struct Line {
    id: Uuid,
    sku: String,
    quantity: u32,
    price: Decimal,
    at: DateTime<Utc>,
}

/// An order.
#[derive(Default, Serialize, Deserialize)]
pub struct Order {
    email: Option<String>,
    lines: Vec<Line>,
}

#[grain(init = prepare)]
impl Order {
    /// Adds a line and returns its ID.
    pub fn add(&mut self, sku: String, quantity: u32, price: Decimal) -> Uuid {
        let (id, at) = (Uuid::now_v7(), Utc::now());
        self.lines.push(Line {
            id,
            sku,
            quantity,
            price,
            at,
        });
        id
    }

    /// Sets the customer's address.
    pub fn set_email(&mut self, email: String) -> Result<(), String> {
        if !EMAIL.is_match(&email) {
            return Err("invalid email address".to_owned());
        }
        self.email = Some(email);
        Ok(())
    }

    /// The sum of all lines.
    #[read]
    pub fn total(&self) -> Decimal {
        let amount = |line: &Line| line.price * Decimal::from(line.quantity);
        self.lines.iter().map(amount).sum()
    }
}

granary_sdk::export!(Order);
