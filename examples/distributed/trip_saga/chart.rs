//! Records the actions of each service and prints them as a Gantt chart.

use tokio::time::Instant;

/// The width of the time axis in terminal columns.
const COLUMNS: f64 = 60.0;

/// The actions of one service, in order.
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
    /// Checks that the service reserved exactly once if `is_booked`, and otherwise holds no
    /// reservation.
    pub fn check(&self, is_booked: bool) -> Result<(), String> {
        let actions: Vec<_> = self.spans.iter().map(|entry| entry.action).collect();
        let is_valid = match is_booked {
            true => actions == ["reserved"],
            false => [&[][..], &["refused"], &["reserved", "canceled"]].contains(&&actions[..]),
        };

        match is_valid {
            true => Ok(()),
            false => Err(format!("unexpected actions by {}: {actions:?}", self.name)),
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
            let symbol = if span.action == "canceled" {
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
