//! Helpers for SVG charts that support light and dark themes.

/// The width of every chart, in SVG user units.
pub const WIDTH: f64 = 760.0;

const STYLE: &str = include_str!("chart.css");

/// Wraps `body` in an SVG document of the given `height`. `label` is the text for screen readers.
#[must_use]
pub fn document(label: &str, height: f64, body: &str) -> String {
    format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {height}\" \
         role=\"img\" aria-label=\"{label}\">\n<style>{STYLE}</style>\n{body}</svg>\n"
    )
}

/// Returns a `<text>` element with `content` escaped. `anchor` is `start`, `middle` or `end`.
#[must_use]
pub fn text(x: f64, y: f64, class: &str, anchor: &str, content: &str) -> String {
    let content = content
        .replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;");
    format!(
        "<text class=\"{class}\" x=\"{x:.1}\" y=\"{y:.1}\" text-anchor=\"{anchor}\">\
         {content}</text>\n"
    )
}
