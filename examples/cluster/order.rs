//! Orders and their CSV format.
//!
//! Without `--orders`, the program generates 12,000 orders for 1,000 customers and 200 articles.
//! Customers and articles follow a Zipf distribution, as in real shops: the one with rank `n`
//! appears `1/n` times as often as the first.

use std::collections::BTreeSet;
use std::error::Error;
use std::io::{self, BufRead, Write};

use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};
use serde::{Deserialize, Serialize};

pub const CUSTOMERS: u32 = 1_000;
pub const ARTICLES: u32 = 200;
const ORDERS: u64 = 12_000;

/// A customer's order for one article.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Order {
    pub id: u64,
    pub customer: u32,
    pub article: u32,
    pub quantity: u64,
    /// Total price of the order.
    pub cents: u64,
}

const HEADER: &str = "id,customer,article,quantity,cents";

/// Reads orders in CSV format. Returns the valid orders and an error message for each invalid or
/// duplicate row.
pub fn read(file: impl BufRead) -> io::Result<(Vec<Order>, Vec<String>)> {
    let mut orders = Vec::new();
    let mut errors = Vec::new();
    let mut seen_ids = BTreeSet::new();

    for (line_number, line) in (1..).zip(file.split(b'\n')) {
        let line = line?;
        // Lossy decoding is enough: a row with invalid UTF-8 fails to parse below.
        let line = String::from_utf8_lossy(&line);
        let line = line.trim();
        if line == HEADER || line.is_empty() {
            continue;
        }

        let order = match parse(line) {
            Ok(order) => order,
            Err(error) => {
                errors.push(format!("skipping line {line_number}: {error}"));
                continue;
            }
        };

        let id = order.id;
        let is_new = seen_ids.insert(id);
        if is_new {
            orders.push(order);
        } else {
            errors.push(format!(
                "skipping line {line_number}: duplicate order ID {id}"
            ));
        }
    }

    Ok((orders, errors))
}

fn parse(line: &str) -> Result<Order, Box<dyn Error>> {
    let fields: Vec<_> = line.split(',').map(str::trim).collect();
    let [id, customer, article, quantity, cents] = fields[..] else {
        return Err(format!("expected 5 fields ({HEADER}), got {}", fields.len()).into());
    };

    let parse_field = |name: &str, text: &str, max: u64| match text.parse() {
        Ok(value) if (1..=max).contains(&value) => Ok(value),
        _ => Err(format!(
            "{name} must be a number from 1 to {max}, got {text:?}"
        )),
    };

    Ok(Order {
        id: parse_field("id", id, u32::MAX.into())?,
        customer: parse_field("customer", customer, CUSTOMERS.into())? as u32,
        article: parse_field("article", article, ARTICLES.into())? as u32,
        quantity: parse_field("quantity", quantity, 1_000)?,
        cents: parse_field("cents", cents, 100_000_000)?,
    })
}

/// Writes the default orders in CSV format. The output is deterministic.
pub fn generate(mut file: impl Write) -> io::Result<()> {
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    let customers = zipf_cdf(CUSTOMERS);
    let articles = zipf_cdf(ARTICLES);

    writeln!(file, "{HEADER}")?;
    for id in 1..=ORDERS {
        let customer = sample(&customers, &mut rng);
        let article = sample(&articles, &mut rng);
        let quantity = 1 + u64::from(rng.next_u32() % 4);
        // The unit price is derived from the article number.
        let cents = quantity * (100 + article as u64 * 37 % 4_900);
        writeln!(file, "{id},{customer},{article},{quantity},{cents}")?;
    }

    Ok(())
}

/// Returns the unnormalized cumulative Zipf distribution over `count` ranks.
fn zipf_cdf(count: u32) -> Vec<f64> {
    let mut cdf = Vec::new();
    let mut sum = 0.0;
    for rank in 1..=count {
        sum += 1.0 / f64::from(rank);
        cdf.push(sum);
    }

    cdf
}

/// Draws a rank, starting at 1, from the cumulative distribution `cdf`.
fn sample(cdf: &[f64], rng: &mut impl Rng) -> usize {
    let total = cdf.last().copied().unwrap_or_default();
    let target = f64::from(rng.next_u32()) / f64::from(u32::MAX) * total;
    1 + cdf.partition_point(|sum| *sum < target)
}
