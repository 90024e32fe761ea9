//! Charts in SVG, for light and dark pages.

/// How wide each chart is.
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

/// A whole chart of this height. `label` says what it shows to those who can't see it.
#[must_use]
pub fn document(label: &str, height: f64, body: &str) -> String {
    format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {height}\" \
         role=\"img\" aria-label=\"{label}\">\n<style>{STYLE}</style>\n{body}</svg>\n"
    )
}

/// A line of text. `anchor` is which part of it is at `x`: its `start`, `middle` or `end`.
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
