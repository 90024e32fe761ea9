//! [`Order`]s, and the file that they come from.
//!
//! `orders.csv` has twelve thousand of them, which `--generate` makes: of 1,000 customers and 200
//! articles, of which the second is half as popular as the first, the third a third, and so on
//! (Zipf's law, which is what shops see).

use std::collections::BTreeSet;
use std::error::Error;
use std::io::{self, BufRead, Write};

use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};
use serde::{Deserialize, Serialize};

pub const CUSTOMERS: u32 = 1_000;
pub const ARTICLES: u32 = 200;
const ORDERS: u64 = 12_000;

/// Somebody wants something.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Order {
    pub id: u64,
    pub customer: u32,
    pub article: u32,
    pub quantity: u64,
    /// For all of them.
    pub cents: u64,
}

const HEADER: &str = "id,customer,article,pieces,cents";

/// Reads orders, and says of each row that is none which one it is, and why.
pub fn read(file: impl BufRead) -> io::Result<(Vec<Order>, Vec<String>)> {
    let (mut orders, mut errors) = (Vec::new(), Vec::new());
    let mut seen_ids = BTreeSet::new();
    for (line_number, line) in (1..).zip(file.split(b'\n')) {
        let line = line?;
        // What is no text is no number either.
        let line = String::from_utf8_lossy(&line);
        let line = line.trim();
        if line == HEADER || line.is_empty() {
            continue;
        }
        match parse(line) {
            Ok(order) if seen_ids.insert(order.id) => orders.push(order),
            Ok(order) => errors.push(format!(
                "line {line_number}: there is an order {} already",
                order.id
            )),
            Err(error) => errors.push(format!("line {line_number} is no order: {error}")),
        }
    }
    Ok((orders, errors))
}

fn parse(line: &str) -> Result<Order, Box<dyn Error>> {
    let fields: Vec<_> = line.split(',').map(str::trim).collect();
    let [id, customer, article, quantity, cents] = fields[..] else {
        return Err(format!("it has {} fields, and {HEADER} are five", fields.len()).into());
    };
    let parse_field = |name: &str, text: &str, max: u64| {
        let value = text
            .parse()
            .ok()
            .filter(|parsed| (1..=max).contains(parsed));
        value.ok_or_else(|| format!("{name} is {text:?}, not a number from 1 to {max}"))
    };
    Ok(Order {
        id: parse_field("id", id, u32::MAX.into())?,
        customer: parse_field("customer", customer, CUSTOMERS.into())? as u32,
        article: parse_field("article", article, ARTICLES.into())? as u32,
        quantity: parse_field("pieces", quantity, 1_000)?,
        cents: parse_field("cents", cents, 100_000_000)?,
    })
}

/// Writes the file that comes with the example: the same one each time.
pub fn generate(mut file: impl Write) -> io::Result<()> {
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    let (customers, articles) = (zipf_cdf(CUSTOMERS), zipf_cdf(ARTICLES));
    writeln!(file, "{HEADER}")?;
    for id in 1..=ORDERS {
        let customer = sample(&customers, &mut rng);
        let article = sample(&articles, &mut rng);
        let quantity = 1 + u64::from(rng.next_u32() % 4);
        // Each has its price.
        let cents = quantity * (100 + article as u64 * 37 % 4_900);
        writeln!(file, "{id},{customer},{article},{quantity},{cents}")?;
    }
    Ok(())
}

/// For each place the sum of all shares up to it.
fn zipf_cdf(count: u32) -> Vec<f64> {
    let weights = (1..=count).map(|rank| 1.0 / f64::from(rank));
    let cumulative = weights.scan(0.0, |sum, weight| {
        *sum += weight;
        Some(*sum)
    });
    cumulative.collect()
}

fn sample(cdf: &[f64], rng: &mut impl Rng) -> usize {
    let total = cdf.last().copied().unwrap_or_default();
    let target = f64::from(rng.next_u32()) / f64::from(u32::MAX) * total;
    1 + cdf.partition_point(|sum| *sum < target)
}
