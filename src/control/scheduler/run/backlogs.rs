//! Keeps a workload with very many waiting pods, a *backlog*, from starving the others of the same priority.
//!
//! The pods of a backlog are planned last. That is not enough when they have filled the nodes: they would take the room of
//! a deleted pod before its controller has created the replacement. So they wait for such a *vacancy* to be filled,
//! and so do the other pods that have found no room.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use tokio::time::Instant;

use crate::pod::Template;

/// The number of waiting pods from which a workload has a backlog.
pub(super) const BACKLOG_MIN: usize = 100;
/// How long backlogs wait for a replacement, which may never come.
pub(super) const VACANCY_WAIT: Duration = Duration::from_secs(5);
/// How long backlogs wait while one vacancy follows the other.
const WAIT_MAX: Duration = Duration::from_secs(30);

/// The pods of one workload that have left their nodes, and are not replaced yet.
#[derive(Debug)]
struct Vacancy {
    pods: usize,
    priority: i32,
    until: Instant,
}

/// All maps are keyed by [`workload`].
#[derive(Debug, Default)]
pub(super) struct Backlogs {
    waiting: HashMap<String, usize>,
    /// The backlogs for whose pods the nodes had no room.
    without_room: HashSet<String>,
    vacancies: HashMap<String, Vacancy>,
    /// The latest end of the present series of vacancies.
    deadline: Option<Instant>,
    /// The time of this pass. `None` in a simulation, which cannot wait.
    now: Option<Instant>,
}

impl Backlogs {
    /// Counts a pod that begins to wait.
    pub fn add(&mut self, pod: &Template) {
        *self.waiting.entry(workload(pod).to_owned()).or_default() += 1;
    }

    /// Takes back [`Backlogs::add`].
    pub fn remove(&mut self, pod: &Template) {
        let Some(count) = self.waiting.get_mut(workload(pod)) else { return };
        *count -= 1;
        if *count < BACKLOG_MIN {
            self.without_room.remove(workload(pod));
        }
        if *count == 0 {
            self.waiting.remove(workload(pod));
        }
    }

    /// Whether the workload of a pod has a backlog.
    pub fn contains(&self, pod: &Template) -> bool {
        self.waiting.get(workload(pod)).is_some_and(|count| *count >= BACKLOG_MIN)
    }

    /// Records that other pods keep a pod off all nodes.
    pub fn found_no_room(&mut self, pod: &Template) {
        if self.contains(pod) {
            self.without_room.insert(workload(pod).to_owned());
        }
    }

    /// Whether a backlog of another workload would take the room of a pod.
    pub fn competes_with(&self, pod: &Template) -> bool {
        !self.without_room.is_empty() && !self.contains(pod)
    }

    /// Records that a pod has left its node, and that a replacement is expected.
    pub fn left_node(&mut self, pod: &Template) {
        let (Some(now), Some(owner)) = (self.now, &pod.owner) else { return };
        if !self.competes_with(pod) {
            return;
        }
        let deadline = *self.deadline.get_or_insert(now + WAIT_MAX);
        let until = deadline.min(now + VACANCY_WAIT);
        let vacancy = self.vacancies.entry(owner.clone()).or_insert(Vacancy { pods: 0, priority: pod.priority, until });
        vacancy.pods += 1;
        vacancy.until = until;
    }

    /// Whether backlogs wait for a pod of this workload.
    pub fn fills_vacancy(&self, pod: &Template) -> bool {
        self.vacancies.contains_key(workload(pod))
    }

    /// Records that a pod has got a node.
    pub fn got_node(&mut self, pod: &Template) {
        if let Some(vacancy) = self.vacancies.get_mut(workload(pod)) {
            vacancy.pods -= 1;
            if vacancy.pods == 0 {
                self.vacancies.remove(workload(pod));
            }
        }
    }

    /// Begins a pass, and ends the vacancies that have expired.
    pub fn advance(&mut self, now: Instant) {
        self.now = Some(now);
        self.vacancies.retain(|_, vacancy| vacancy.until > now);
        if self.vacancies.is_empty() {
            self.deadline = None;
        }
    }

    /// The priority up to which the pods of backlogs have to wait; `None` without a vacancy.
    pub fn held_priority(&self) -> Option<i32> {
        self.vacancies.values().map(|vacancy| vacancy.priority).max()
    }

    /// When the next vacancy expires.
    pub fn next_expiry(&self) -> Option<Instant> {
        self.vacancies.values().map(|vacancy| vacancy.until).min()
    }
}

/// The uid of a pod's controller. The pods of a namespace that have none count as one workload.
fn workload(pod: &Template) -> &str {
    pod.owner.as_deref().unwrap_or(&pod.namespace)
}
