//! Gets a page from a master, and fills its slots with what no single master knows: the Raft group, and logs.
//! It also adds the card of reboots and upgrades.

use std::sync::Arc;
use std::time::{Duration, Instant};

use client::{Call, refusal};
use dashboard::logs::LogSlot;
use dashboard::raft::Group;
use dashboard::{Page, Route};
use maintenance_model::api::Status;
use tokio::sync::Mutex;

use crate::logs;
use crate::maintenance::Maintenance;
use crate::user::User;

/// How long all tabs share one survey of the masters.
const SURVEY_LIFETIME: Duration = Duration::from_millis(400);
/// How long a user who may not read the masters' status is not asked for again: each refusal is logged.
const REFUSAL_LIFETIME: Duration = Duration::from_secs(300);
const PAGE_DEADLINE: Duration = Duration::from_secs(10);
/// The pauses between two loads of a page.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// A tab pauses this many times as long as its page took, so that ten tabs cost a master 3 % of a core.
const PAUSE_FACTOR: u32 = 330;

pub struct Pages {
    user: User,
    /// When the last survey ends, and its result or the masters' refusal.
    survey: Mutex<(Instant, Result<Arc<Group>, String>)>,
    maintenance: Maintenance,
}

impl Pages {
    pub fn new(user: User) -> Self {
        Self { user, survey: Mutex::new((Instant::now(), Err(String::new()))), maintenance: Maintenance::default() }
    }

    async fn group(&self) -> Result<Arc<Group>, String> {
        let mut survey = self.survey.lock().await;
        if Instant::now() >= survey.0 {
            let group = self.user.commands.raft_group(&self.user.client).await;
            let is_denied = group.as_ref().is_err_and(refusal::lacks_permission);
            let lifetime = if is_denied { REFUSAL_LIFETIME } else { SURVEY_LIFETIME };
            *survey = (Instant::now() + lifetime, group.map(Arc::new).map_err(|error| refusal::describe(&error)));
        }
        survey.1.clone()
    }

    /// Empty for a user who may not read the masters' status, and while no leader could confirm it.
    async fn maintenance_status(&self) -> Arc<Status> {
        if self.group().await.is_ok_and(|group| group.leader.is_some()) {
            Box::pin(self.maintenance.status(&self.user.client)).await
        } else {
            Arc::default()
        }
    }

    pub async fn badge(&self) -> String {
        self.group().await.map(|group| group.badge()).unwrap_or_default()
    }

    /// The page or an error in its place, and the pause before it is to be loaded again.
    pub async fn page(&self, route: &Route) -> (String, Duration) {
        if route.page == Page::Access {
            return Box::pin(crate::access::page(&self.user, route)).await;
        }
        if route.page == Page::Masters {
            let hidden = |refusal: String| dashboard::error("Masters are hidden", &refusal);
            return (self.group().await.map_or_else(hidden, |group| group.page()), PAUSE_MIN);
        }
        let call = Call::get(format!("{}?{}", dashboard::PATH, route.request())).deadline(PAGE_DEADLINE);
        let response = match self.user.client.request(call).await {
            Ok(response) if response.status.is_success() => response,
            outcome => {
                return (failure(outcome.map_or_else(|error| error, |response| response.refusal())), PAUSE_MIN * 3);
            }
        };
        let micros =
            response.headers.get("barque-render-us").and_then(|value| value.to_str().ok()?.parse::<u32>().ok());
        let pause = (Duration::from_micros(micros.unwrap_or(0).into()) * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX);
        (self.fill(route, String::from_utf8_lossy(&response.body).into_owned()).await, pause)
    }

    /// Text in a page is escaped, so only the page itself can contain a slot.
    async fn fill(&self, route: &Route, mut html: String) -> String {
        let slot = |name: &str| format!(r#"<div data-slot="{name}"></div>"#);
        // A master answers with the overview if it does not know a page.
        if route.page != Page::Overview && html.contains(&slot("tolerance")) {
            return dashboard::error("The master is too old for this page", "Upgrade all masters.");
        }
        if route.page == Page::Nodes {
            html += &dashboard::maintenance::card(&*self.maintenance_status().await, base::clock::now());
        }
        if route.page == Page::Overview {
            let card = dashboard::maintenance::current(&*self.maintenance_status().await, base::clock::now());
            html = html.replacen(&slot("critical"), &(card + &slot("critical")), 1);
            let group = self.group().await;
            let parts = group.map(|group| [group.tolerance(), group.warnings(true), group.warnings(false)]);
            for (name, part) in ["tolerance", "critical", "warnings"].into_iter().zip(parts.unwrap_or_default()) {
                html = html.replacen(&slot(name), &part, 1);
            }
        }
        let Some((slot, [before, container, after])) = LogSlot::find(&html) else { return html };
        [before, &Box::pin(logs::fill(&self.user.client, route, slot, container)).await, after].concat()
    }
}

fn failure(error: client::Error) -> String {
    match error {
        error if refusal::is_unknown_route(&error, dashboard::PATH) => {
            dashboard::error("Failed to load the page", refusal::TOO_OLD)
        }
        client::Error::Api { code: 401, .. } => dashboard::error("Not logged in", &refusal::describe(&error)),
        client::Error::Api { code: 403, message, .. } => dashboard::error("Not allowed", &message),
        client::Error::Api { code: 404, message, .. } => dashboard::error("Not found", &message),
        other => dashboard::error("Failed to load the page", &other.to_string()),
    }
}
