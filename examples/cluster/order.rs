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
    pub pieces: u64,
    /// For all of them.
    pub cents: u64,
}

const HEADER: &str = "id,customer,article,pieces,cents";

/// Reads orders, and says of each row that is none which one it is, and why.
pub fn read(file: impl BufRead) -> io::Result<(Vec<Order>, Vec<String>)> {
    let (mut orders, mut problems) = (Vec::new(), Vec::new());
    let mut known = BTreeSet::new();
    for (number, line) in (1..).zip(file.split(b'\n')) {
        let line = line?;
        // What is no text is no number either.
        let line = String::from_utf8_lossy(&line);
        let line = line.trim();
        if line == HEADER || line.is_empty() {
            continue;
        }
        match parse(line) {
            Ok(order) if known.insert(order.id) => orders.push(order),
            Ok(order) => problems.push(format!(
                "line {number}: there is an order {} already",
                order.id
            )),
            Err(why) => problems.push(format!("line {number} is no order: {why}")),
        }
    }
    Ok((orders, problems))
}

fn parse(line: &str) -> Result<Order, Box<dyn Error>> {
    let fields: Vec<_> = line.split(',').map(str::trim).collect();
    let [id, customer, article, pieces, cents] = fields[..] else {
        return Err(format!("it has {} fields, and {HEADER} are five", fields.len()).into());
    };
    let number = |name: &str, text: &str, most: u64| {
        let number = text.parse().ok().filter(|it| (1..=most).contains(it));
        number.ok_or_else(|| format!("{name} is {text:?}, not a number from 1 to {most}"))
    };
    Ok(Order {
        id: number("id", id, u32::MAX.into())?,
        customer: number("customer", customer, CUSTOMERS.into())? as u32,
        article: number("article", article, ARTICLES.into())? as u32,
        pieces: number("pieces", pieces, 1_000)?,
        cents: number("cents", cents, 100_000_000)?,
    })
}

/// Writes the file that comes with the example: the same one each time.
pub fn generate(mut file: impl Write) -> io::Result<()> {
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    let (customers, articles) = (popularity(CUSTOMERS), popularity(ARTICLES));
    writeln!(file, "{HEADER}")?;
    for id in 1..=ORDERS {
        let customer = draw(&customers, &mut rng);
        let article = draw(&articles, &mut rng);
        let pieces = 1 + u64::from(rng.next_u32() % 4);
        // Each has its price.
        let cents = pieces * (100 + article as u64 * 37 % 4_900);
        writeln!(file, "{id},{customer},{article},{pieces},{cents}")?;
    }
    Ok(())
}

/// For each place the sum of all shares up to it.
fn popularity(places: u32) -> Vec<f64> {
    let shares = (1..=places).map(|place| 1.0 / f64::from(place));
    let sums = shares.scan(0.0, |sum, share| {
        *sum += share;
        Some(*sum)
    });
    sums.collect()
}

fn draw(popularity: &[f64], rng: &mut impl Rng) -> usize {
    let all = popularity.last().copied().unwrap_or_default();
    let drawn = f64::from(rng.next_u32()) / f64::from(u32::MAX) * all;
    1 + popularity.partition_point(|sum| *sum < drawn)
}
