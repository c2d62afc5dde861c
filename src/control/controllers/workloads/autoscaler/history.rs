//! Stabilization windows and rate limits, and the recent past that they need. Pure: the time is an argument.

use std::time::Duration;

use tokio::time::Instant;

use super::spec::{ROUND, Rules, Select, Spec, Step};

/// The direction of a change of replicas.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    Up,
    Down,
}

/// The recommendations and changes of one autoscaler in this tenure, as far back as its windows and periods reach.
#[derive(Debug)]
pub(super) struct History {
    /// Each with the last time it was made, oldest first.
    recommendations: Vec<(Instant, i64)>,
    /// Replicas added or, if negative, removed.
    changes: Vec<(Instant, i64)>,
    /// The time of the last change, if that removed replicas under the present spec.
    shrunk: Option<Instant>,
    began: Instant,
    /// The direction in which the previous leader had used up the policies, and how long before `began`.
    exhausted: Option<(Direction, Duration)>,
}

impl History {
    /// Begins with the present size as a recommendation, so that nothing changes for one window.
    pub fn new(current: i64, exhausted: Option<(Direction, Duration)>, now: Instant) -> Self {
        Self { recommendations: vec![(now, current)], changes: Vec::new(), shrunk: None, began: now, exhausted }
    }

    /// Records a recommendation.
    pub fn recommend(&mut self, spec: &Spec, replicas: i64, now: Instant) {
        let longest = spec.up.window.max(spec.down.window);
        self.recommendations.retain(|(at, known)| *known != replicas && now.duration_since(*at) < longest);
        self.recommendations.push((now, replicas));
    }

    /// Records a change of the target's replicas.
    pub fn record_change(&mut self, spec: &Spec, change: i64, now: Instant) {
        let periods = spec.up.policies.iter().chain(&spec.down.policies).map(|(_, period)| *period);
        let longest = periods.max().unwrap_or_default();
        self.changes.retain(|(at, _)| now.duration_since(*at) < longest);
        self.changes.push((now, change));
        self.shrunk = (change < 0).then_some(now);
    }

    /// Records a change of the spec. As upstream, it applies at once, even right after a scale-down.
    pub fn record_new_spec(&mut self) {
        self.shrunk = None;
    }

    /// Whether pods were removed so recently that the samples of the others may not show their added load yet.
    pub fn has_just_shrunk(&self, now: Instant) -> bool {
        self.shrunk.is_some_and(|at| now.duration_since(at) < ROUND)
    }

    /// Records a recommendation, and returns how far all of those in the window agree with it.
    pub fn stabilize(&mut self, spec: &Spec, current: i64, recommended: i64, now: Instant) -> i64 {
        self.recommend(spec, recommended, now);
        let within = |window: Duration| {
            self.recommendations.iter().filter(move |(at, _)| now.duration_since(*at) < window).map(|(_, known)| *known)
        };
        current
            .max(within(spec.up.window).fold(recommended, i64::min))
            .min(within(spec.down.window).fold(recommended, i64::max))
    }

    /// The most or the fewest replicas that the policies of a direction allow now.
    pub fn limit(&self, rules: &Rules, direction: Direction, current: i64, now: Instant) -> i64 {
        let changes =
            rules.policies.iter().map(|(step, period)| self.allowance(*step, *period, direction, current, now));
        let change = match rules.select {
            Select::LargestChange => changes.max(),
            Select::SmallestChange => changes.min(),
            Select::Disabled => Some(0),
        };
        let change = change.unwrap_or(i32::MAX.into()).max(0);
        if direction == Direction::Up { current + change } else { (current - change).max(0) }
    }

    /// How many more replicas one policy allows to add or to remove.
    fn allowance(&self, step: Step, period: Duration, direction: Direction, current: i64, now: Instant) -> i64 {
        if self.exhausted.is_some_and(|(way, age)| way == direction && age + now.duration_since(self.began) < period) {
            return 0;
        }
        let recent = self.changes.iter().filter(|(at, _)| now.duration_since(*at) < period);
        let start = (current - recent.map(|(_, change)| change).sum::<i64>()).max(0);
        let size = match step {
            Step::Pods(pods) => pods,
            // Rounded up, and at least one, so that a target can leave zero.
            Step::Percent(percent) => (start.saturating_mul(percent).saturating_add(99) / 100).max(1),
            Step::Double => return (2 * start.min(current)).max(4) - current,
        };
        if direction == Direction::Up { start + size - current } else { current - (start - size) }
    }
}
