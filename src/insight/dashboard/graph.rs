//! Small graphs of recent usage. Sizes and colors are attributes too, for the style sheet of release 0.3.0.

use explain::Inspector;
use maud::{Html, html};
use state::Stored;

use crate::usage::{History, Metric, Trend};

/// The size of a graph's coordinate system.
const WIDTH: usize = 600;
const HEIGHT: i64 = 100;

fn peak(trend: &Trend) -> i64 {
    trend.values.iter().flatten().copied().max().unwrap_or(0)
}

/// A round value above the peak. Its minimum keeps the noise of an idle process flat.
fn ceiling(metric: Metric, peak: i64) -> i64 {
    let step = |index: u32| match metric {
        Metric::Cpu => [10, 20, 50][index as usize % 3] * 10_i64.pow(index / 3),
        Metric::Memory => 1_i64 << (20 + index),
    };
    (0..40).map(step).find(|top| *top >= peak).unwrap_or(peak)
}

/// The SVG paths of the line and of the area below it. A missing value leaves a gap.
fn paths(values: &[Option<i64>], top: i64) -> (String, String) {
    let last = values.len().saturating_sub(1);
    let point = |(index, value): (usize, &Option<i64>)| {
        Some((WIDTH - (last - index) * WIDTH / last.max(1), HEIGHT - (*value)?.saturating_mul(HEIGHT) / top))
    };
    let points: Vec<Option<(usize, i64)>> = values.iter().enumerate().map(point).collect();
    let (mut line, mut area) = (String::new(), String::new());
    for run in points.split(Option::is_none) {
        let Some(Some((x, y))) = run.first() else { continue };
        // The first point is repeated, which draws a single one as a dot.
        let segments: String = run.iter().flatten().map(|(x, y)| format!("L{x} {y}")).collect();
        line += &format!("M{x} {y}{segments}");
        area += &format!("M{x} {HEIGHT}{segments}V{HEIGHT}Z");
    }
    (line, area)
}

fn draw(view: &Inspector<'_>, metric: Metric, trend: &Trend, [width, height]: [&str; 2]) -> Html {
    let (line, area) = paths(&trend.values, ceiling(metric, peak(trend)));
    html! {
        svg.graph role="img" width=(width) height=(height) viewBox={ "0 0 " (WIDTH) " " (HEIGHT) } preserveAspectRatio="none" {
            title { (metric.title()) " in the last " (view.age(trend.since)) ": peak " (metric.amount(peak(trend))) }
            path d=(area) fill="currentColor" opacity="0.14" {}
            path.line d=(line) fill="none" stroke="currentColor" vector-effect="non-scaling-stroke" {}
        }
    }
}

/// A graph for a row of a list; nothing without samples.
pub(crate) fn sparkline(view: &Inspector<'_>, history: &History, stored: &Stored, metric: Metric) -> Html {
    html! { @if let Some(trend) = history.trend(view, stored, metric) { (draw(view, metric, &trend, ["72", "22"])) } }
}

/// The graphs of an object's page, with axes; nothing without samples.
pub(crate) fn cards(view: &Inspector<'_>, history: &History, stored: &Stored) -> Html {
    let trend = |metric| Some((metric, history.trend(view, stored, metric)?));
    let trends: Vec<(Metric, Trend)> = Metric::ALL.into_iter().filter_map(trend).collect();
    html! {
        @if !trends.is_empty() {
            .columns data-key="usage" { @for (metric, trend) in &trends {
                section.card {
                    header {
                        h2 { (metric.title()) }
                        span.muted {
                            @if let Some(Some(now)) = trend.values.last() { strong { (metric.amount(*now)) } " now · " }
                            "peak " (metric.amount(peak(trend)))
                        }
                    }
                    .chart.fields {
                        .axis.vertical { span { (metric.amount(ceiling(*metric, peak(trend)))) } }
                        (draw(view, *metric, trend, ["100%", "80"]))
                        .axis { span { (view.age(trend.since)) " ago" } span { "now" } }
                    }
                }
            } }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_samples_leave_a_gap_and_the_newest_is_at_the_right_edge() {
        assert_eq!(paths(&[Some(0), Some(10), None, Some(5)], 10).0, "M0 100L0 100L200 0M600 50L600 50");
        assert_eq!(paths(&[Some(5)], 10), ("M600 50L600 50".to_owned(), "M600 100L600 50V100Z".to_owned()));
    }

    #[test]
    fn the_axis_ends_at_a_round_value() {
        assert_eq!([0, 11, 500, 1001].map(|peak| ceiling(Metric::Cpu, peak)), [10, 20, 500, 2000]);
        assert_eq!([1, 3 << 29, i64::MAX].map(|peak| ceiling(Metric::Memory, peak)), [1 << 20, 2 << 30, i64::MAX]);
    }
}
