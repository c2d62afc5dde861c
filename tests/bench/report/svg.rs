//! Line charts as SVG. The background is transparent and text is a medium gray, for light and dark pages alike.

use crate::results::number;

const WIDTH: f64 = 760.0;
const HEIGHT: f64 = 340.0;
/// The edges of the area with the lines; the legend is to its right.
const LEFT: f64 = 64.0;
const RIGHT: f64 = 540.0;
const TOP: f64 = 44.0;
const BOTTOM: f64 = 286.0;
/// Least distance between labels on the x axis.
const LABEL_WIDTH: f64 = 44.0;
const GRAY: &str = "#768390";
const DASHES: [&str; 3] = ["none", "7 4", "2 4"];

pub struct Line {
    pub label: String,
    pub color: &'static str,
    /// The number of its dash pattern; 0 is solid.
    pub dash: usize,
    pub points: Vec<(f64, f64)>,
}

pub struct Plot {
    /// Includes the unit of the y axis.
    pub title: String,
    pub x_label: &'static str,
    /// Ascending positions with their labels. They span the x axis, which is linear in the positions.
    pub x_ticks: Vec<(f64, String)>,
    /// Whether the y axis is logarithmic; otherwise it starts at zero.
    pub logarithmic: bool,
    pub lines: Vec<Line>,
}

impl Plot {
    /// The SVG document.
    pub fn render(&self) -> String {
        let values = self.lines.iter().flat_map(|line| &line.points).map(|(_, value)| *value);
        let values: Vec<f64> = values.filter(|value| self.can_show(*value)).collect();
        let y_ticks = if self.logarithmic { logarithmic_ticks(&values) } else { linear_ticks(&values) };
        let scaled = |value: f64| if self.logarithmic { value.log10() } else { value };
        let y_range = (scaled(y_ticks[0]), scaled(y_ticks[y_ticks.len() - 1]));
        let y = |value: f64| BOTTOM - fraction(scaled(value), y_range) * (BOTTOM - TOP);
        let x_range = self.x_ticks.first().zip(self.x_ticks.last()).map_or((0.0, 0.0), |(a, b)| (a.0, b.0));
        let x = |position: f64| LEFT + 16.0 + fraction(position, x_range) * (RIGHT - LEFT - 32.0);

        let title = escape(&self.title);
        let mut parts = vec![
            format!(
                r#"<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{HEIGHT}" viewBox="0 0 {WIDTH} {HEIGHT}" role="img" font-family="sans-serif" font-size="12" fill="{GRAY}">"#
            ),
            format!("<title>{title}</title>"),
            format!(r#"<text x="{LEFT}" y="22" font-size="15" font-weight="bold">{title}</text>"#),
            text((LEFT + RIGHT) / 2.0, BOTTOM + 42.0, "middle", self.x_label),
        ];
        for tick in &y_ticks {
            let at = y(*tick);
            parts.push(format!(r#"<path d="M{LEFT} {at:.1}H{RIGHT}" stroke="{GRAY}" stroke-opacity="0.3"/>"#));
            parts.push(text(LEFT - 8.0, at + 4.0, "end", &number(*tick)));
        }
        // From the right, so that the largest size is always labeled.
        let mut labeled = f64::INFINITY;
        for (position, label) in self.x_ticks.iter().rev() {
            let at = x(*position);
            parts.push(format!(r#"<path d="M{at:.1} {BOTTOM}v5" stroke="{GRAY}"/>"#));
            if labeled - at >= LABEL_WIDTH {
                parts.push(text(at, BOTTOM + 20.0, "middle", label));
                labeled = at;
            }
        }
        for (row, line) in self.lines.iter().enumerate() {
            let (color, dash) = (line.color, DASHES[line.dash % DASHES.len()]);
            let stroke = format!(r#"fill="none" stroke="{color}" stroke-width="2" stroke-dasharray="{dash}""#);
            let mut corners = Vec::new();
            for (position, value) in line.points.iter().filter(|(_, value)| self.can_show(*value)) {
                let (x, y) = (x(*position), y(*value));
                corners.push(format!("{x:.1},{y:.1}"));
                parts.push(format!(r#"<circle cx="{x:.1}" cy="{y:.1}" r="3" fill="{color}"/>"#));
            }
            parts.push(format!(r#"<polyline points="{}" {stroke}/>"#, corners.join(" ")));
            let legend = TOP + 20.0 * row as f64;
            parts.push(format!(r#"<path d="M{} {legend}h26" {stroke}/>"#, RIGHT + 18.0));
            parts.push(text(RIGHT + 52.0, legend + 4.0, "start", &line.label));
        }
        parts.push("</svg>\n".to_owned());
        parts.join("\n")
    }

    fn can_show(&self, value: f64) -> bool {
        !self.logarithmic || value > 0.0
    }
}

/// The relative position of a value in a range, from 0 to 1; 0.5 if the range is empty.
fn fraction(value: f64, (low, high): (f64, f64)) -> f64 {
    if high > low { (value - low) / (high - low) } else { 0.5 }
}

/// Zero and up to five round steps that cover the values.
fn linear_ticks(values: &[f64]) -> Vec<f64> {
    let highest = values.iter().copied().fold(0.05, f64::max);
    let magnitude = 10_f64.powf((highest / 5.0).log10().floor());
    let mut steps = [1.0, 2.0, 5.0].into_iter().map(|factor| factor * magnitude);
    let step = steps.find(|step| step * 5.0 >= highest).unwrap_or(10.0 * magnitude);
    (0..=(highest / step).ceil() as u32).map(|count| f64::from(count) * step).collect()
}

/// At least two ticks of the series 1, 3, 10, 30, … that enclose the positive values.
fn logarithmic_ticks(values: &[f64]) -> Vec<f64> {
    let series: Vec<f64> = (-2..9).flat_map(|power| [1.0, 3.0].map(|factor| factor * 10_f64.powi(power))).collect();
    let lowest = values.iter().copied().reduce(f64::min).unwrap_or(1.0);
    let highest = values.iter().copied().fold(lowest, f64::max);
    let first = series.iter().rposition(|tick| *tick <= lowest).unwrap_or(0).min(series.len() - 2);
    let last = series.iter().position(|tick| *tick >= highest).unwrap_or(series.len() - 1);
    series[first..=last.max(first + 1)].to_vec()
}

fn text(x: f64, y: f64, anchor: &str, content: &str) -> String {
    format!(r#"<text x="{x:.1}" y="{y:.1}" text-anchor="{anchor}">{}</text>"#, escape(content))
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ticks_are_round_and_enclose_the_values() {
        assert_eq!(linear_ticks(&[120.0, 730.0]), [0.0, 200.0, 400.0, 600.0, 800.0]);
        assert_eq!(linear_ticks(&[2_725.0]), [0.0, 1_000.0, 2_000.0, 3_000.0]);
        assert_eq!(logarithmic_ticks(&[48.0, 1_200.0]), [30.0, 100.0, 300.0, 1_000.0, 3_000.0]);
        assert_eq!(logarithmic_ticks(&[10.0]), [10.0, 30.0]);
    }

    #[test]
    fn points_are_scaled_and_zero_is_left_off_a_logarithmic_axis() {
        let points = vec![(0.0, 10.0), (1.0, 0.0), (2.0, 100.0)];
        let plot = Plot {
            title: "a < b".into(),
            x_label: "pods",
            x_ticks: vec![(0.0, "1".into()), (2.0, "100".into())],
            logarithmic: true,
            lines: vec![Line { label: "Barque".into(), color: "blue", dash: 0, points }],
        };
        let svg = plot.render();
        assert!(svg.contains(r#"<polyline points="80.0,286.0 524.0,44.0""#), "{svg}");
        assert!(svg.contains("<title>a &lt; b</title>"), "{svg}");
    }
}
