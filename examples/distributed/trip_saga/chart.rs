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
        let actions = self.actions();
        let is_valid = if is_booked {
            actions == ["reserved"]
        } else {
            matches!(actions[..], [] | ["refused"] | ["reserved", "canceled"])
        };

        if !is_valid {
            return Err(format!("unexpected actions by {}: {actions:?}", self.name));
        }
        Ok(())
    }

    fn actions(&self) -> Vec<&'static str> {
        self.spans.iter().map(|span| span.action).collect()
    }
}

pub fn print(timelines: &[Timeline]) {
    let spans = || timelines.iter().flat_map(|timeline| &timeline.spans);
    let Some(start) = spans().map(|span| span.start).min() else {
        return;
    };
    let end = spans().map(|span| span.end).max().unwrap_or(start);

    let column = |time: Instant| {
        let fraction = (time - start).as_secs_f64() / (end - start).as_secs_f64();
        (fraction * COLUMNS).round() as usize
    };

    for timeline in timelines {
        let mut bar = String::new();
        for span in &timeline.spans {
            let symbol = if span.action == "canceled" {
                "░"
            } else {
                "█"
            };
            let gap = column(span.start).saturating_sub(bar.chars().count());
            let length = (column(span.end) - column(span.start)).max(1);

            bar += &" ".repeat(gap);
            bar += &symbol.repeat(length);
        }

        let name = timeline.name;
        let actions = timeline.actions().join(", ");
        let width = COLUMNS as usize;
        println!("  {name:<8} {bar:<width$}  {actions}");
    }
}
