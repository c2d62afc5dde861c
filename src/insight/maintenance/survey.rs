//! Asks all machines before an operation starts. Any master can do that.

use std::time::Duration;

use health::stop_facts;
use maintenance_model::api::RebootRequest;
use maintenance_model::orders::Ask;
use maintenance_model::record::MachineId;
use maintenance_model::start::{self, Survey, SurveyedNode};
use objects::{Resource, Status};
use state::State;
use tokio::time::{Instant, timeout_at};
use tracing::warn;

use crate::{Environment, asks, nodes, volumes, workloads};

/// The time for the survey of a reboot, with its plans. A request may take 30 seconds.
const REBOOT_SURVEY_MAX: Duration = Duration::from_secs(22);

/// Surveys the masters and the nodes.
///
/// # Errors
/// 503 if the masters do not answer.
pub async fn machines(environment: &dyn Environment, state: &State) -> Result<Survey, Status> {
    let mut survey = Survey { level: state.level(), required_level: state::level::MAINTENANCE, ..Survey::default() };
    let mut asked = Vec::new();
    for name in environment.master_names() {
        asked.push((MachineId::Master(name), Ask::default()));
    }
    for node in state.list(&Resource::from(nodes::RESOURCE)) {
        let name = node.key.name.to_string();
        // Each node that is down would take the whole deadline of an ask.
        if nodes::is_ready(state, &name) {
            asked.push((MachineId::Node(name.clone()), Ask::default()));
        }
        survey.nodes.insert(name, SurveyedNode { facts: nodes::facts(node), ..SurveyedNode::default() });
    }

    let asking = asks::ask_all(environment, state, asked, asks::SURVEY_DEADLINE);
    let (masters, answers) = tokio::join!(environment.survey_masters(), asking);
    let (leader, cluster) =
        masters.map_err(|error| Status::unavailable(format!("failed to survey the masters: {error}")))?;
    survey.leader = leader;
    survey.cluster = cluster;
    for (machine, answer) in answers {
        match machine {
            MachineId::Master(name) => {
                survey.masters.insert(name, answer);
            }
            MachineId::Node(name) => survey.nodes.entry(name).or_default().answer = answer,
        }
    }
    Ok(survey)
}

/// As [`machines`], with the volumes and the plans of the drains. Also returns the nodes whose plans have failed, or for
/// which no time was left. The leader plans each drain again at its turn.
pub async fn for_reboot(
    environment: &dyn Environment,
    state: &State,
    request: &RebootRequest,
) -> Result<(Survey, Vec<String>), Status> {
    let deadline = Instant::now() + REBOOT_SURVEY_MAX;
    let mut survey = machines(environment, state).await?;
    survey.cluster.volumes = volumes::all(state);

    let mut unplanned = Vec::new();
    for node in start::nodes_to_plan(request, &survey) {
        if workloads::leaving_pods(state, &node).is_empty() {
            continue;
        }
        if Instant::now() >= deadline {
            unplanned.push(node);
            continue;
        }
        survey.nodes.entry(node.clone()).or_default().losses = workloads::empty_dir_losses(state, &node);
        let planned = timeout_at(deadline, environment.plan_drain(&node)).await;
        match planned.unwrap_or_else(|_| Err("timed out".to_owned())) {
            Ok(plan) => survey.nodes.entry(node).or_default().harmed = stop_facts::workloads(&plan),
            Err(error) => {
                warn!(node, error, "failed to plan a drain before a reboot");
                unplanned.push(node);
            }
        }
    }
    Ok((survey, unplanned))
}
