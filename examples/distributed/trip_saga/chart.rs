//! What each service did when, as bars.

use tokio::time::Instant;

/// How many columns the whole time has.
const COLUMNS: f64 = 60.0;

/// What a service did.
#[derive(Clone)]
pub struct Timeline {
    pub name: &'static str,
    pub spans: Vec<Span>,
}

#[derive(Clone)]
pub struct Span {
    pub start: Instant,
    pub end: Instant,
    pub action: &'static str,
}

impl Timeline {
    /// Checks that it did its part of the trip once, or has undone it.
    pub fn check(&self, is_booked: bool) -> Result<(), String> {
        let actions: Vec<_> = self.spans.iter().map(|entry| entry.action).collect();
        let is_valid = match is_booked {
            true => actions == ["reserved"],
            false => [&[][..], &["refused"], &["reserved", "cancelled"]].contains(&&actions[..]),
        };
        match is_valid {
            true => Ok(()),
            false => Err(format!("{} did this: {actions:?}", self.name)),
        }
    }
}

pub fn print(timelines: &[Timeline]) {
    let spans = || timelines.iter().flat_map(|entry| &entry.spans);
    let (Some(start), Some(end)) = (
        spans().map(|entry| entry.start).min(),
        spans().map(|entry| entry.end).max(),
    ) else {
        return;
    };
    let column = |time: Instant| {
        let fraction = (time - start).as_secs_f64() / (end - start).as_secs_f64();
        (fraction * COLUMNS).round() as usize
    };
    for Timeline { name, spans } in timelines {
        let mut bar = String::new();
        for span in spans {
            let symbol = if span.action == "cancelled" {
                "░"
            } else {
                "█"
            };
            let gap = column(span.start).saturating_sub(bar.chars().count());
            bar += &" ".repeat(gap);
            bar += &symbol.repeat((column(span.end) - column(span.start)).max(1));
        }
        let actions: Vec<_> = spans.iter().map(|entry| entry.action).collect();
        println!(
            "  {name:<8} {bar:<width$}  {}",
            actions.join(", "),
            width = COLUMNS as usize
        );
    }
}
