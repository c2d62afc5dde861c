//! Reviews and performs writes, and puts the results into words.

use client::Client;
use dashboard::editor;
use dashboard::{Diff, Preview};
use explain::text::{counted, names, printable, shortened};
use explain::{ObjectRef, diff};
use plan_model::{Action, Plan, Verb};
use serde::Serialize;

use super::refusal::{Conflict, Refusal};
use super::text::Draft;
use super::writes::{Write, Writes};
use crate::previews;
use crate::user::User;

/// A refusal of the API can quote a whole value.
const MESSAGE_CHARACTERS_MAX: usize = 2000;
const CONFLICTS_SHOWN: usize = 20;

/// The answer to each request of the editor.
#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Reply {
    /// The HTML above the text, if the editor has opened.
    pub preface: Option<String>,
    /// The first content of the editor or, after a conflict, the content with which the user can continue.
    pub draft: Option<Draft>,
    /// The HTML of the review or the refusal.
    pub review: String,
    /// The line of the text that a refusal is about.
    pub line: Option<usize>,
    /// The digest of the reviewed writes, if they can be applied.
    pub digest: Option<String>,
    /// Whether nothing was applied, because the object changed after the review.
    pub is_outdated: bool,
    /// The result of a successful write.
    pub applied: Option<Applied>,
}

/// The result of a successful write.
#[derive(Serialize)]
pub struct Applied {
    objects: Vec<ObjectRef>,
    warnings: Vec<String>,
}

impl Reply {
    pub fn refused(refusal: Refusal) -> Self {
        let refused = |summary: String| Preview { summary, is_refusal: true, ..Preview::default() };
        match refusal {
            Refusal::Invalid { summary, details, line } => {
                let preview = Preview { problems: details, ..refused(shortened(&summary, MESSAGE_CHARACTERS_MAX)) };
                Self { review: preview.render(), line, ..Self::default() }
            }
            Refusal::Api(error) => Self { review: refused(message(&error)).render(), ..Self::default() },
            Refusal::Conflict(conflict) => {
                let Conflict { object, fields, concurrent, present, merged } = *conflict;
                let summary = format!(
                    "{object} was changed meanwhile, in {} that you changed too. Nothing was applied.",
                    counted(fields.len(), "field")
                );
                let note = "Undo your change of these fields. Or continue from the current version: your values then \
                            replace theirs in the text, and you review the result again.";
                let preview = Preview {
                    problems: fields.iter().take(CONFLICTS_SHOWN).map(|field| format!("`{field}`")).collect(),
                    diffs: vec![Diff { title: "Changed meanwhile".to_owned(), lines: concurrent }],
                    notes: vec![note.to_owned()],
                    ..refused(summary)
                };
                Self { review: preview.render(), draft: Draft::new(&merged, &present).ok(), ..Self::default() }
            }
        }
    }
}

fn message(error: &client::Error) -> String {
    let text = match error {
        client::Error::Api { code: 401, .. } => client::refusal::describe(error),
        client::Error::Api { message, .. } => message.clone(),
        other => other.to_string(),
    };
    printable(&shortened(&text, MESSAGE_CHARACTERS_MAX))
}

/// The diffs of the writes, the API's warnings and the plan's verdict.
///
/// # Errors
/// If the API would refuse a write.
pub async fn review(user: &User, writes: &Writes) -> Result<Reply, Refusal> {
    let mut diffs = Vec::new();
    let mut warnings = Vec::new();
    for write in &writes.all {
        // New objects can depend on each other, so only the plan can check them. A change gets a dry run, whose result
        // has the defaults and the changes of webhooks.
        let Some(live) = &write.live else {
            diffs.push(Diff { title: write.name.to_string(), lines: diff::complete(None, &write.object) });
            continue;
        };
        let (result, more) = write.send(&user.client, writes.verb, true).await?;
        if editor::editable(&result) == editor::editable(live) {
            let summary = format!("{} would not change.", write.name);
            let preview = Preview { summary, warnings: more, ..Preview::default() };
            return Ok(Reply { review: preview.render(), ..Reply::default() });
        }
        diffs.push(Diff { title: write.name.to_string(), lines: diff::complete(Some(live), &result) });
        warnings.extend(more);
    }
    if !writes.concurrent.is_empty() {
        diffs.push(Diff { title: "Changed meanwhile, and kept".to_owned(), lines: writes.concurrent.clone() });
    }

    let objects = writes.all.iter().map(|write| write.object.clone()).collect();
    let request = plan_model::Request::Write { verb: writes.verb, objects };
    let verdict = match user.commands.plan(&user.client, &request).await {
        Ok(plan) => {
            check_refusals(writes, &plan)?;
            if writes.verb == Verb::Create {
                for change in &plan.objects {
                    warnings.extend(change.messages.iter().map(|warning| format!("{}: {warning}", change.object)));
                }
            }
            previews::of_plan(plan, "Apply despite these problems")
        }
        // A fix may be needed even while no master can simulate it.
        Err(error) => {
            let error = error.to_string();
            let reason = if error.contains("unknown variant") { client::refusal::TOO_OLD } else { &error };
            let summary = format!("Failed to plan the change: {reason}");
            Preview { summary, consent: Some("Apply without a plan"), ..Preview::default() }
        }
    };
    let preview = Preview { diffs, warnings, ..verdict };
    Ok(Reply { review: preview.render(), digest: Some(writes.digest()), ..Reply::default() })
}

/// Fails if the API has refused an object in the plan, which lists the objects in the order of the writes.
fn check_refusals(writes: &Writes, plan: &Plan<String>) -> Result<(), Refusal> {
    let mut details = Vec::new();
    let mut line = None;
    for (write, change) in writes.all.iter().zip(&plan.objects) {
        if change.action == Action::Refuse {
            details.push(format!("{}: {}", place(write), change.messages.join(" ")));
            line = line.or(write.line);
        }
    }
    if details.is_empty() {
        return Ok(());
    }
    let summary = format!("The API would refuse {}.", counted(details.len(), "object"));
    Err(Refusal::Invalid { summary, details, line })
}

/// The name of a write's object, with its line in the text.
fn place(write: &Write) -> String {
    match write.line {
        Some(line) => format!("{} at line {line}", write.name),
        None => write.name.to_string(),
    }
}

/// Performs the writes in their order, up to the first that fails.
///
/// # Errors
/// That failure, with the objects that were created before it.
pub async fn apply(client: &Client, writes: &Writes) -> Result<Reply, Refusal> {
    let mut applied = Applied { objects: Vec::new(), warnings: Vec::new() };
    for write in &writes.all {
        match write.send(client, writes.verb, false).await {
            Ok((written, warnings)) => {
                let name = written["metadata"]["name"].as_str().unwrap_or_default().to_owned();
                applied.objects.push(ObjectRef { name, ..write.name.clone() });
                applied.warnings.extend(warnings);
            }
            Err(error) if writes.verb == Verb::Create => return Err(failed_creation(write, &error, &applied.objects)),
            Err(error) => return Err(error.into()),
        }
    }
    Ok(Reply { applied: Some(applied), ..Reply::default() })
}

fn failed_creation(write: &Write, error: &client::Error, created: &[ObjectRef]) -> Refusal {
    let mut details = Vec::new();
    if !created.is_empty() {
        let created: Vec<String> = created.iter().map(ToString::to_string).collect();
        details.push(format!("The objects before it were created: {}. Remove them from the text.", names(&created)));
    }
    let summary = format!("Failed to create {}: {}", place(write), message(error));
    Refusal::Invalid { summary, details, line: write.line }
}
