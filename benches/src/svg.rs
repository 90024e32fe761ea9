//! Helpers for SVG charts that support light and dark themes.

/// The width of every chart, in SVG user units.
pub const WIDTH: f64 = 760.0;

const STYLE: &str = "
  text { font: 12px system-ui, sans-serif; fill: #1f2328; }
  .title { font-weight: 600; font-size: 13px; }
  .quiet { fill: #59636e; }
  .ours { color: #1a7f5a; }
  .actors { color: #8c9cb5; }
  .channel { color: #cfd6e0; }
  .ours, .actors, .channel { fill: currentColor; }
  .line { fill: none; stroke: currentColor; stroke-width: 2; }
  .spread { stroke: #1f2328; stroke-width: 1.2; opacity: 0.55; }
  .grid { stroke: #59636e; stroke-width: 1; opacity: 0.25; }
  @media (prefers-color-scheme: dark) {
    text { fill: #e6edf3; }
    .quiet { fill: #9198a1; }
    .ours { color: #3fb984; }
    .actors { color: #66748c; }
    .channel { color: #3d4552; }
    .spread { stroke: #e6edf3; }
    .grid { stroke: #9198a1; }
  }
";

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
