//! Functions of the authorizer: they build an access check, run it, and read its decision.

use std::sync::Arc;

use super::answer::Answer;
use crate::authorizer::{AccessCheck, Authorization, Decision, Stage};
use crate::error::Error;
use crate::value::Value;

pub(super) fn call<'a>(function: &str, args: &[Value<'a>]) -> Answer<'a> {
    let Some((Value::Authorization(so_far), args)) = args.split_first() else { return None };
    let texts: Option<Vec<&str>> =
        args.iter().map(|arg| if let Value::String(text) = arg { Some(&**text) } else { None }).collect();
    let texts = texts?;
    if let Some(decision) = &so_far.decision {
        return decided(function, &texts, decision);
    }
    Some(Ok(Value::Authorization(match (so_far.stage, function, texts.as_slice()) {
        (Stage::Authorizer, "path", [""]) => return Some(Err("path must not be empty".into())),
        (Stage::Authorizer, "path", [path]) => so_far.next(Stage::Path, |check| check.path = Some((*path).to_owned())),
        (Stage::Authorizer, "group", [group]) => {
            so_far.next(Stage::Group, |check| (*group).clone_into(&mut check.group))
        }
        (Stage::Authorizer, "serviceAccount", [namespace, name]) => {
            if namespace.is_empty() || name.is_empty() {
                return Some(Err(Error::from("Invalid service account namespace or name")));
            }
            so_far.next(Stage::Authorizer, |check| {
                check.service_account = Some(((*namespace).to_owned(), (*name).to_owned()));
            })
        }
        (Stage::Group, "resource", [resource]) => {
            so_far.next(Stage::Resource, |check| (*resource).clone_into(&mut check.resource))
        }
        (Stage::Resource, part, [text]) if part != "check" => {
            let field: fn(&mut AccessCheck) -> &mut String = match part {
                "subresource" => |check| &mut check.subresource,
                "namespace" => |check| &mut check.namespace,
                "name" => |check| &mut check.name,
                "fieldSelector" => |check| &mut check.field_selector,
                "labelSelector" => |check| &mut check.label_selector,
                _ => return None,
            };
            so_far.next(Stage::Resource, |check| (*text).clone_into(field(check)))
        }
        (Stage::Path | Stage::Resource, "check", [verb]) => {
            let mut check = (*so_far.check).clone();
            (*verb).clone_into(&mut check.verb);
            let decision = so_far.authorizer.decide(&check);
            Authorization { stage: Stage::Decided, decision: Some(Arc::new(decision)), ..so_far.clone() }
        }
        _ => return None,
    })))
}

fn decided<'a>(function: &str, args: &[&str], decision: &Decision) -> Answer<'a> {
    if !args.is_empty() {
        return None;
    }
    Some(Ok(match function {
        "allowed" => Value::Bool(decision.allowed),
        "reason" => Value::from(decision.reason.clone()),
        "errored" => Value::Bool(decision.error.is_some()),
        "error" => Value::from(decision.error.clone().unwrap_or_default()),
        _ => return None,
    }))
}
