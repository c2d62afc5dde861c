//! The parts that all reports share. A report is one HTML file, without scripts or other files. Pure.

use maud::{DOCTYPE, Html, html};

/// The width of a chart's plot, in pixels.
pub const WIDTH: f64 = 1100.0;
/// The most labels on a time axis.
const LABELS_MAX: f64 = 15.0;

const STYLE: &str = "
:root { color-scheme: light dark; --line: #8884; --muted: #778; --answered: #2f7ae5; --failed: #e0342f; --unknown: #d98a00; --held: #1f9250 }
body { max-width: 1200px; margin: 32px auto; padding: 0 20px; font: 14px/1.5 Inter, system-ui, sans-serif }
h1 { margin: 0; font-size: 24px } h2 { margin: 28px 0 8px; font-size: 16px } p { margin: 4px 0 }
.muted, th { color: var(--muted) } .held { color: var(--held) } .violated { color: var(--failed); font-weight: 600 }
svg { width: 100% } text { fill: var(--muted); font-size: 12px } .grid { stroke: var(--line) }
.fault { fill: #d98a0026 } .tenure { fill: var(--held) } .leaderless { fill: #e0342f1c }
path { fill: none; stroke-linecap: round; stroke-width: 3.5 } path.answered { stroke: var(--answered); stroke-width: 1.6; opacity: .55 }
path.failed { stroke: var(--failed) } path.unknown { stroke: var(--unknown) }
b.answered { color: var(--answered) } b.failed { color: var(--failed) } b.unknown { color: var(--unknown) }
rect.planned { fill: var(--answered) } rect.mistake { fill: var(--unknown) } rect.accident, rect.failed { fill: var(--failed) }
rect.closed { fill: #8883 } circle { fill: var(--failed) } circle.resolved { fill: var(--held) }
.rules { display: grid; grid-template-columns: repeat(auto-fill, minmax(270px, 1fr)); gap: 0 24px }
.rules p { display: flex; justify-content: space-between; margin: 0; padding: 3px 0; border-bottom: 1px solid var(--line) }
table { border-collapse: collapse } th, td { padding: 3px 20px 3px 0; text-align: right; border-bottom: 1px solid var(--line) }
th:first-child, td:first-child, .log td, .log th { text-align: left }
pre { padding: 12px; overflow: auto; border-left: 3px solid var(--failed); background: #8881; font-size: 12px }";

/// The page of a kind of run. Its heading is the verdict, in the style `class`.
pub fn document(kind: &str, class: &str, verdict: &str, content: Html) -> String {
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                title { (verdict) " · Barque " (kind) }
                style { (Html::from_already_escaped_const(STYLE)) }
            }
            body { h1.(class) { (verdict) } (content) }
        }
    }
    .into_string()
}

/// A table with one row of headings.
pub fn table(headings: &[&str], rows: &[Vec<String>]) -> Html {
    html! {
        table {
            tr { @for heading in headings { th { (heading) } } }
            @for row in rows { tr { @for cell in row { td { (cell) } } } }
        }
    }
}

/// The horizontal axis of a chart, from the start of a run to its end.
pub struct TimeAxis {
    /// Where the axis begins, in pixels.
    pub left: f64,
    /// The length of the run; not zero.
    pub seconds: f64,
}

impl TimeAxis {
    /// The position of a second.
    pub fn x(&self, at: f64) -> f64 {
        ((self.left + WIDTH * (at / self.seconds).clamp(0.0, 1.0)) * 10.0).round() / 10.0
    }

    /// The width of a period. The shortest one is still visible.
    pub fn width(&self, from: f64, to: f64) -> String {
        format!("{:.1}", (self.x(to) - self.x(from)).max(0.5))
    }

    /// Labels at round numbers of seconds, on the line `y`.
    pub fn labels(&self, y: f64) -> Html {
        let steps = [1_u32, 2, 5, 10, 20, 30, 60, 120, 300, 600, 1800];
        let step = steps.into_iter().find(|step| self.seconds / f64::from(*step) <= LABELS_MAX).unwrap_or(3600);
        html! {
            @for at in (0..=self.seconds as u32).step_by(step as usize) {
                text x=(self.x(at.into())) y=(y) text-anchor="middle" { (at) " s" }
            }
        }
    }
}
