//! Draws goodput and latency against the offered load, as SVG.

use crate::open_loop::Measurement;

/// The size of each of the two plots, and its distance from the edges of its panel, in pixels.
const WIDTH: f64 = 320.0;
const HEIGHT: f64 = 220.0;
const LEFT: f64 = 60.0;
const TOP: f64 = 60.0;

/// The horizontal distance between the origins of the two plots, in pixels.
const PANEL_WIDTH: f64 = 410.0;

/// The horizontal distance between two entries of a legend, in pixels.
const LEGEND_SPACING: f64 = 90.0;

const COLORS: [&str; 2] = ["#0072b2", "#d55e00"];

/// One line of a plot.
struct Series {
    name: &'static str,
    value: fn(&Measurement) -> f64,
}

/// Returns the chart of `measurements`, which are sorted by rate.
pub fn render(measurements: &[Measurement]) -> String {
    let rates = [
        Series {
            name: "goodput",
            value: Measurement::goodput,
        },
        Series {
            name: "refused",
            value: Measurement::refusal_rate,
        },
    ];
    let latencies = [
        Series {
            name: "p50",
            value: |measurement| measurement.latency_ms(0.5),
        },
        Series {
            name: "p99",
            value: |measurement| measurement.latency_ms(0.99),
        },
    ];

    let rate_panel = panel("Orders per second", &rates, measurements);
    let latency_panel = panel("Latency of finished orders, ms", &latencies, measurements);

    format!(
        r#"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 820 330" width="820" height="330"
font-family="sans-serif" font-size="12">
<title>Goodput and latency against the offered load</title>
<rect width="820" height="330" fill="white"/>
<g transform="translate({LEFT} {TOP})">
{rate_panel}</g>
<g transform="translate({} {TOP})">
{latency_panel}</g>
</svg>
"#,
        LEFT + PANEL_WIDTH
    )
}

/// Returns the SVG elements of one plot, relative to its top left corner.
fn panel(title: &str, series: &[Series; 2], measurements: &[Measurement]) -> String {
    let rates = measurements
        .iter()
        .map(|measurement| f64::from(measurement.rate));
    let values = series
        .iter()
        .flat_map(|line| measurements.iter().map(line.value));
    let x_ticks = ticks(rates);
    let y_ticks = ticks(values);

    let x = |rate: f64| rate / x_ticks[x_ticks.len() - 1] * WIDTH;
    let y = |value: f64| HEIGHT - value / y_ticks[y_ticks.len() - 1] * HEIGHT;

    let text = |x: f64, y: f64, attributes: &str, text: &str| {
        format!("<text x=\"{x:.1}\" y=\"{y:.1}\" {attributes}>{text}</text>\n")
    };
    let middle = r#"text-anchor="middle""#;
    let end = r#"text-anchor="end""#;

    let mut svg = text(0.0, -36.0, r#"font-size="14" font-weight="bold""#, title);
    svg += &text(WIDTH / 2.0, HEIGHT + 38.0, middle, "offered orders/s");

    for &tick in &x_ticks {
        svg += &text(x(tick), HEIGHT + 18.0, middle, &tick.to_string());
    }

    for &tick in &y_ticks {
        svg += &format!("<path d=\"M0 {:.1}h{WIDTH}\" stroke=\"#ddd\"/>\n", y(tick));
        svg += &text(-8.0, y(tick) + 4.0, end, &tick.to_string());
    }

    for (index, Series { name, value }) in series.iter().enumerate() {
        let color = COLORS[index];
        let fill = format!("fill=\"{color}\"");
        let legend_x = index as f64 * LEGEND_SPACING;
        svg += &text(legend_x, -16.0, &fill, &format!("● {name}"));

        let mut points = String::new();
        for measurement in measurements {
            let x = x(measurement.rate.into());
            let y = y(value(measurement));
            points += &format!("{x:.1},{y:.1} ");
            svg += &format!("<circle cx=\"{x:.1}\" cy=\"{y:.1}\" r=\"3\" {fill}/>\n");
        }

        let style = format!("fill=\"none\" stroke=\"{color}\" stroke-width=\"2\"");
        svg += &format!("<polyline points=\"{}\" {style}/>\n", points.trim_end());
    }

    svg
}

/// Returns two to six round numbers, from zero to at least the largest of `values`.
fn ticks(values: impl Iterator<Item = f64>) -> Vec<f64> {
    let max = values.fold(5.0, f64::max);
    let magnitude = 10_f64.powf((max / 5.0).log10().floor());
    let step = [1.0, 2.0, 5.0]
        .into_iter()
        .map(|factor| factor * magnitude)
        .find(|step| step * 5.0 >= max)
        .unwrap_or(10.0 * magnitude);

    let last = (max / step).ceil() as u32;
    (0..=last).map(|index| f64::from(index) * step).collect()
}
