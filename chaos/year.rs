//! The report of a year of operation. `tests/machines/year` runs and judges the year. Pure.

use maud::{Html, html};
use serde::Deserialize;

use crate::page::{TimeAxis, WIDTH, document, table};

/// The room for the lanes' names, in pixels.
const LEFT: f64 = 130.0;
const LANE: f64 = 18.0;
const BAR: f64 = 12.0;

/// What `tests/machines/year/summary.py` writes. Times are seconds since the shop opened.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    seconds: f64,
    requests: usize,
    /// False if a violation has ended the year early.
    is_complete: bool,
    events: Vec<Event>,
    /// The periods in which all machines were off, or the namespace was deleted.
    closures: Vec<Period>,
    failures: Vec<Failures>,
    notifications: Vec<Notification>,
    rules: Vec<Rule>,
    headings: Vec<String>,
    rows: Vec<Vec<String>>,
}

#[derive(Debug, Deserialize)]
struct Period {
    from: f64,
    to: f64,
}

#[derive(Debug, Deserialize)]
struct Event {
    title: String,
    /// `planned`, `mistake` or `accident`.
    category: String,
    #[serde(flatten)]
    period: Period,
}

/// The periods in which requests to a host have failed.
#[derive(Debug, Deserialize)]
struct Failures {
    host: String,
    periods: Vec<Period>,
}

#[derive(Debug, Deserialize)]
struct Notification {
    at: f64,
    /// `new`, `reminder` or `resolved`.
    event: String,
    text: String,
}

#[derive(Debug, Deserialize)]
struct Rule {
    title: String,
    violations: Vec<String>,
}

impl Report {
    /// Whether every rule has held to the end of the year.
    pub fn passed(&self) -> bool {
        self.is_complete && self.rules.iter().all(|rule| rule.violations.is_empty())
    }

    /// The page. `subject` says what was run.
    pub fn render(&self, subject: &str) -> String {
        let headings = Vec::from_iter(self.headings.iter().map(String::as_str));
        let content = html! {
            p.muted { (subject) ". A compressed simulation on one host. Requests: " (self.requests) "." }
            h2 { "Events, failed requests and notifications" }
            (self.timeline())
            p.muted {
                b.answered { "●" } " planned " b.unknown { "●" } " mistake " b.failed { "●" } " accident "
                "· Grey: all machines were off, or the namespace was deleted. A green notification reports an end."
            }
            h2 { "Rules" }
            .rules { @for rule in &self.rules { p { span { (rule.title) } (self.result(rule)) } } }
            @for rule in self.rules.iter().filter(|rule| !rule.violations.is_empty()) {
                h2.violated { "Violated: " (rule.title) }
                @for violation in &rule.violations { pre { (violation) } }
            }
            h2 { "Outages and commands" }
            (table(&headings, &self.rows))
        };
        if self.passed() {
            document("year", "held", "✓ Every rule held", content)
        } else {
            document("year", "violated", "✕ A rule was violated", content)
        }
    }

    fn result(&self, rule: &Rule) -> Html {
        if !rule.violations.is_empty() {
            html! { span.violated { "✕ violated" } }
        } else if self.is_complete {
            html! { span.held { "✓ held" } }
        } else {
            html! { span.muted { "nothing found" } }
        }
    }

    /// A lane for each kind of event in the table's order, for each host, and for the notifications.
    fn timeline(&self) -> Html {
        let axis = TimeAxis { left: LEFT, seconds: self.seconds.max(1.0) };
        let bar = |class: &str, period: &Period| {
            html! { rect.(class) x=(axis.x(period.from)) width=(axis.width(period.from, period.to)) height=(BAR) {} }
        };

        let mut lanes = Vec::new();
        for title in self.rows.iter().filter_map(|row| row.first()) {
            let events = Vec::from_iter(self.events.iter().filter(|event| event.title == *title));
            if !events.is_empty() {
                lanes.push((title.clone(), html! { @for event in events { (bar(&event.category, &event.period)) } }));
            }
        }
        for Failures { host, periods } in &self.failures {
            lanes.push((format!("{host} fails"), html! { @for period in periods { (bar("failed", period)) } }));
        }
        let notifications = html! {
            @for notification in &self.notifications {
                circle.(notification.event) cx=(axis.x(notification.at)) cy=(BAR / 2.0) r="4" { title { (notification.text) } }
            }
        };
        lanes.push(("notifications".to_owned(), notifications));

        let height = LANE * lanes.len() as f64;
        html! {
            svg viewBox={ "0 0 " (LEFT + WIDTH + 20.0) " " (height + LANE) } role="img" aria-label="The year's timeline" {
                @for closure in &self.closures {
                    rect.closed x=(axis.x(closure.from)) width=(axis.width(closure.from, closure.to)) height=(height) {}
                }
                @for (number, (name, marks)) in lanes.into_iter().enumerate() {
                    g transform={ "translate(0 " (LANE * number as f64) ")" } {
                        text x=(LEFT - 8.0) y=(BAR - 2.0) text-anchor="end" { (name) }
                        line.grid x1=(LEFT) x2=(LEFT + WIDTH) y1=(BAR / 2.0) y2=(BAR / 2.0) {}
                        (marks)
                    }
                }
                (axis.labels(height + BAR))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn year_that_ends_early_fails_and_marks_no_rule_as_held() {
        let report = json!({
            "seconds": 60, "requests": 900, "isComplete": false, "closures": [], "failures": [], "notifications": [],
            "events": [{"title": "reboots", "category": "planned", "from": 0, "to": 30}],
            "rules": [{"title": "advice", "violations": ["<script>"]}, {"title": "leaks", "violations": []}],
            "headings": ["event"], "rows": [["reboots"], ["all"]],
        });
        let report: Report = serde_json::from_value(report).unwrap();
        let page = report.render("Seed 7");
        assert!(!report.passed());
        assert!(page.contains("&lt;script&gt;") && page.contains("nothing found") && !page.contains('✓'), "{page}");
        assert!(page.contains(r#"<rect class="planned" x="130" width="550.0""#), "{page}");
    }
}
