//! MutatingAdmissionPolicies: policies that change objects.
//!
//! As upstream's `k8s.io/apiserver/pkg/admission/plugin/policy/mutating`. Policies run in the order of their names,
//! each on the result of the one before. Fields that a patch may not change are restored after it
//! ([`crate::normalize`]).

use std::collections::BTreeSet;

use cel::{Bindings, Budget, DeclType, Program, Type};
use objects::{Cause, Status, canonical, patch};
use serde::de::{Deserialize, Deserializer};
use serde_json::Value;

use super::activation::Activation;
use super::bound::{Policy, binding_name, bound_policies, has_bindings};
use super::compiler::{CommonSpec, failed};
use super::params;
use crate::normalize::normalize;
use crate::request::{Operation, Request};
use crate::values::{list, text};

/// The protobuf message of a Scale.
const SCALE: &str = "k8s.io.api.autoscaling.v1.Scale";

/// A policy with compiled expressions. Mutations that do not compile are left out.
#[derive(Debug, Default)]
pub struct MutatingPolicy {
    common: CommonSpec,
    mutations: Vec<Mutation>,
    /// Whether it is invoked again after later changes by others.
    reinvoked: bool,
}

impl views::View for MutatingPolicy {}

#[derive(Debug)]
struct Mutation {
    source: String,
    program: Program,
    ty: PatchType,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PatchType {
    /// Merged as in server-side apply.
    ApplyConfiguration,
    /// RFC 6902.
    JsonPatch,
}

/// Lets the state compile a policy once for each revision, and drop the programs with it.
impl<'de> Deserialize<'de> for MutatingPolicy {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Value::deserialize(deserializer).map(|policy| Self::of(&policy).0)
    }
}

impl Policy for MutatingPolicy {
    const RESOURCES: (&'static str, &'static str) = (
        "mutatingadmissionpolicies.admissionregistration.k8s.io",
        "mutatingadmissionpolicybindings.admissionregistration.k8s.io",
    );

    fn common(&self) -> &CommonSpec {
        &self.common
    }
}

impl MutatingPolicy {
    /// Compiles a policy; also returns the errors, for its author.
    pub fn of(policy: &Value) -> (Self, Vec<Cause>) {
        let (common, mut compiler) = CommonSpec::of(policy);
        compiler.allow_mutation();
        let reinvoked = policy["spec"]["reinvocationPolicy"] == "IfNeeded";
        let mut compiled = Self { common, reinvoked, ..Self::default() };
        let named = |name: &str| DeclType::object(name, []).ty;
        for (index, mutation) in list(&policy["spec"]["mutations"]).enumerate() {
            let (ty, key, gives) = match text(&mutation["patchType"]) {
                "ApplyConfiguration" => (PatchType::ApplyConfiguration, "applyConfiguration", named("Object")),
                "JSONPatch" => (PatchType::JsonPatch, "jsonPatch", Type::list(named("JSONPatch"))),
                _ => continue,
            };
            let (path, source) = (format!("spec.mutations[{index}].{key}.expression"), &mutation[key]["expression"]);
            if let Some(program) = compiler.program(&path, source, &[gives]) {
                compiled.mutations.push(Mutation { source: text(source).trim().to_owned(), program, ty });
            }
        }
        (compiled, compiler.faults)
    }
}

/// What the first invocation of the policies did: whether the object changed, and which of them to invoke again.
#[derive(Debug, Default)]
pub struct ReinvocationContext {
    changed: bool,
    invocations: BTreeSet<InvocationKey>,
}

impl ReinvocationContext {
    /// Whether any policy has changed the object.
    pub fn changed(&self) -> bool {
        self.changed
    }
}

/// Names of the policy, the binding and the parameter object.
type InvocationKey = (String, String, String);

/// Invokes all policies that apply to the request.
///
/// # Errors
/// 403 with upstream's text when an expression or its patch fails, unless the policy ignores failures; 500 when the
/// patched object is no longer valid for its kind.
pub fn mutate(request: &Request<'_>, object: &mut Value) -> Result<ReinvocationContext, Status> {
    run(request, object, None)
}

/// The same for a Scale, including the second invocation.
///
/// # Errors
/// As `mutate`.
pub fn mutate_scale(request: &Request<'_>, scale: &mut Value) -> Result<(), Status> {
    let round = run(request, scale, None)?;
    if round.changed { run(request, scale, Some(&round)).map(drop) } else { Ok(()) }
}

/// Invokes those policies again that request it and were invoked the first time.
///
/// # Errors
/// As [`mutate`].
pub fn reinvoke(request: &Request<'_>, object: &mut Value, first: &ReinvocationContext) -> Result<(), Status> {
    if first.invocations.is_empty() { Ok(()) } else { run(request, object, Some(first)).map(drop) }
}

fn run(
    request: &Request<'_>,
    object: &mut Value,
    first: Option<&ReinvocationContext>,
) -> Result<ReinvocationContext, Status> {
    let mut round = ReinvocationContext::default();
    if request.operation == Operation::Delete || !object.is_object() || !has_bindings::<MutatingPolicy>(request) {
        return Ok(round);
    }
    let mut refusals = Vec::new();
    // Which policies apply is decided before the first of them changes the object.
    let activation = Activation::of(request, object);
    for policy in bound_policies::<MutatingPolicy>(request, object, &activation.namespace) {
        let compiled = &*policy.policy;
        for binding in &policy.bindings {
            let mut refuse = |why: String, reason: &'static str| {
                if !compiled.common.ignores_failures {
                    let (policy, binding) = (&policy.name, binding_name(binding));
                    refusals
                        .push((format!("policy '{policy}' with binding '{binding}' denied request: {why}"), reason));
                }
            };
            let all = match params::of(request, &compiled.common.param_kind, &binding["spec"]["paramRef"]) {
                Ok(all) => all,
                Err(why) => {
                    refuse(format!("failed to configure binding: {why}"), "Forbidden");
                    continue;
                }
            };
            for params in &all {
                let metadata = &params["metadata"];
                let holder = format!("{}/{}", text(&metadata["namespace"]), text(&metadata["name"]));
                let key = (policy.name.clone(), binding_name(binding).to_owned(), holder);
                if first.is_some_and(|first| !first.invocations.contains(&key)) {
                    continue;
                }
                let invocation = PolicyInvocation { request, activation: &activation, policy: compiled, params };
                let Some(changed) = invocation.change(object, &mut |why| refuse(why, "Invalid"))? else { continue };
                round.changed |= changed;
                if compiled.reinvoked {
                    round.invocations.insert(key);
                }
            }
        }
    }
    match refusals.first() {
        None => Ok(round),
        Some((message, reason)) => {
            let mut status = request.forbidden(object, "");
            (status.message, status.reason) = (message.clone(), (*reason).to_owned());
            Err(refusals.iter().fold(status, |status, (message, _)| status.because("", message, "")))
        }
    }
}

/// The invocation of a policy with one parameter object.
struct PolicyInvocation<'a> {
    request: &'a Request<'a>,
    activation: &'a Activation<'a>,
    policy: &'a MutatingPolicy,
    params: &'a Value,
}

/// Why a mutation failed.
enum Fault {
    /// Subject to the policy's `failurePolicy`.
    Policy(String),
    /// Always an error for the client.
    Status(Status),
}

impl From<String> for Fault {
    fn from(why: String) -> Self {
        Self::Policy(why)
    }
}

impl PolicyInvocation<'_> {
    /// Applies the mutations of the policy in order, and skips failed ones. Returns whether the object has changed;
    /// `None` when the match conditions are false.
    fn change(&self, object: &mut Value, refuse: &mut dyn FnMut(String)) -> Result<Option<bool>, Status> {
        let holds = self.activation.bindings(object, self.params);
        match holds.and_then(|bindings| self.policy.common.conditions.hold(&bindings)) {
            Ok(true) => {}
            Ok(false) => return Ok(None),
            Err(why) => {
                refuse(why);
                return Ok(None);
            }
        }
        let (mut changed, mut budget) = (false, Budget::default());
        for mutation in &self.policy.mutations {
            match self.mutated(mutation, object, &mut budget) {
                Ok(after) if after == *object => {}
                Ok(after) => (*object, changed) = (after, true),
                Err(Fault::Policy(why)) => refuse(why),
                Err(Fault::Status(status)) => return Err(status),
            }
        }
        Ok(Some(changed))
    }

    fn mutated(&self, mutation: &Mutation, object: &Value, budget: &mut Budget) -> Result<Value, Fault> {
        let mut bindings = self.activation.bindings(object, self.params)?;
        bindings.compose(self.policy.common.variables.iter().map(|(name, program)| (name.as_str(), program)));
        let patch = value(mutation, &bindings, budget)?;
        let whole = self.request.subresource != "scale";
        let patched = match mutation.ty {
            PatchType::ApplyConfiguration => {
                let merged = if whole {
                    patch::apply_configuration(self.request.kind, object, &patch)
                } else {
                    patch::apply_configuration_to_message(SCALE, object, &patch)
                };
                merged.map_err(|why| format!("error applying patch: {why}"))?
            }
            PatchType::JsonPatch => {
                let operations = if let Value::Array(operations) = patch { operations } else { Vec::new() };
                match patch::json_if_tests_hold(object, operations) {
                    Ok(Some(patched)) => patched,
                    Ok(None) => return Ok(object.clone()),
                    Err(status) => return Err(Fault::Policy(format!("JSON Patch: {}", status.message))),
                }
            }
        };
        if whole { self.settled(object, patched) } else { settled_scale(object, patched) }
    }

    fn settled(&self, before: &Value, mut patched: Value) -> Result<Value, Fault> {
        match normalize(self.request, before, &mut patched) {
            Ok(odd) if odd.is_empty() => Ok(patched),
            Ok(odd) => Err(strict(&odd)),
            // The size of the object is subject to `failurePolicy`.
            Err(status) if status.code == 413 => Err(Fault::Policy(status.message)),
            Err(status) => Err(Fault::Status(Status::internal(status.message))),
        }
    }
}

/// The value of an expression as JSON.
fn value(mutation: &Mutation, bindings: &Bindings<'_>, budget: &mut Budget) -> Result<Value, Fault> {
    let value = mutation.program.evaluate(bindings, budget).map_err(|why| failed(&mutation.source, &why))?;
    Ok(value.to_json().map_err(|why| format!("type mismatch: {why}"))?)
}

/// Validates a patched Scale, and restores its metadata and version.
fn settled_scale(before: &Value, mut patched: Value) -> Result<Value, Fault> {
    let odd = canonical::check_message(SCALE, &patched).map_err(|status| Fault::Status(Status::internal(status)))?;
    if !odd.is_empty() {
        return Err(strict(&odd));
    }
    for key in ["apiVersion", "kind", "metadata"] {
        patched[key] = before[key].clone();
    }
    Ok(patched)
}

/// Unknown fields are errors.
fn strict(odd: &[canonical::Warning]) -> Fault {
    let list: Vec<String> = odd.iter().map(ToString::to_string).collect();
    Fault::Status(Status::internal(format!("strict decoding error: {}", list.join(", "))))
}
