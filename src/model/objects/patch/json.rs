//! JSON patch (RFC 6902).
//!
//! The status codes follow upstream's patch handler: 400 for a malformed patch, 422 for a patch that does not fit the
//! object, 413 for more than [`JSON_OPERATIONS_MAX`] operations.

use json_patch::{AddOperation, Patch, PatchErrorKind, PatchOperation};
use serde_json::Value;

use super::{JSON_COPIED_BYTES_MAX, JSON_MOVED_MAX, JSON_OPERATIONS_MAX, check_depth, check_depth_below};
use crate::Status;

/// Applies the operations of `patch` in order; all of them, or none. As in upstream's library, `replace` also sets a
/// key that an object does not have.
///
/// # Errors
/// 400 when the bytes are not a list of operations or nest too deep; 413 when there are more than
/// [`JSON_OPERATIONS_MAX`]; 422 when a `test` fails, a path does not exist, copies add more than
/// [`JSON_COPIED_BYTES_MAX`] bytes, or lists would have to move more than [`JSON_MOVED_MAX`] elements.
pub fn json(object: &Value, patch: &[u8]) -> Result<Value, Status> {
    let undecodable = |error: serde_json::Error| Status::bad_request(format!("error decoding patch: {error}"));
    let list = match crate::json::parse(patch).map_err(undecodable)? {
        Value::Array(list) => list,
        _ => serde_json::from_slice(patch).map_err(undecodable)?,
    };
    carry_out(object, list).map_err(|refusal| refusal.status)
}

/// As [`json`], for operations that are parsed already; `None` when a `test` among them fails: then nothing is changed.
///
/// # Errors
/// As [`json`], but for tests.
pub fn json_if_tests_hold(object: &Value, operations: Vec<Value>) -> Result<Option<Value>, Status> {
    match carry_out(object, operations) {
        Ok(changed) => Ok(Some(changed)),
        Err(refusal) if refusal.tested => Ok(None),
        Err(refusal) => Err(refusal.status),
    }
}

/// Why a patch is not applied.
struct Refusal {
    /// Whether a `test` failed.
    tested: bool,
    status: Status,
}

impl From<Status> for Refusal {
    fn from(status: Status) -> Self {
        Self { tested: false, status }
    }
}

fn carry_out(object: &Value, list: Vec<Value>) -> Result<Value, Refusal> {
    if list.len() > JSON_OPERATIONS_MAX {
        return Err(Status::new(
            413,
            "RequestEntityTooLarge",
            format!(
                "Request entity too large: The allowed maximum operations in a JSON patch is {JSON_OPERATIONS_MAX}, got {}",
                list.len()
            ),
        )
        .into());
    }
    let list = Value::Array(list);
    check_depth(&list)?;
    let Patch(operations) =
        serde_json::from_value(list).map_err(|error| Status::bad_request(format!("error decoding patch: {error}")))?;
    let mut changed = object.clone();
    let (mut copied_bytes, mut moved) = (0, 0);
    for (at, operation) in operations.iter().enumerate() {
        if let PatchOperation::Copy(copy) = operation {
            let source = changed.pointer(copy.from.as_str()).unwrap_or(&Value::Null);
            copied_bytes += size_bytes(source);
            if copied_bytes > JSON_COPIED_BYTES_MAX {
                return Err(unprocessable(&format!(
                    "Unable to complete the copy, the accumulated size increase of copy operation is {copied_bytes}, \
                     exceeding the limit {JSON_COPIED_BYTES_MAX}"
                ))
                .into());
            }
        }
        moved += moves(&changed, operation) + check_placement(&changed, operation)?;
        if moved > JSON_MOVED_MAX {
            return Err(
                unprocessable(&format!("its operations move more than {JSON_MOVED_MAX} elements of lists")).into()
            );
        }
        if tests_for_nothing(operation, &changed) {
            continue;
        }
        let set = sets(&changed, operation);
        json_patch::patch(&mut changed, std::slice::from_ref(set.as_ref().unwrap_or(operation))).map_err(|error| {
            Refusal {
                tested: matches!(error.kind, PatchErrorKind::TestFailed) || misses(&changed, operation),
                status: unprocessable(&format!(
                    "operation {at} ({}) failed at path '{}': {}",
                    name(operation),
                    error.path,
                    error.kind
                )),
            }
        })?;
    }
    if !changed.is_object() {
        return Err(unprocessable("the patch result is not an object").into());
    }
    check_depth(&changed)?;
    Ok(changed)
}

/// Refuses an operation that would nest the object too deep. Checking only the result is too late: a few copies of a value
/// into itself overflow the stack. Returns the size of a value that is moved down, which counts as moved elements.
fn check_placement(object: &Value, operation: &PatchOperation) -> Result<usize, Status> {
    let source = |from: &str| object.pointer(from).unwrap_or(&Value::Null);
    match operation {
        PatchOperation::Add(add) => check_depth_below(add.path.count(), &add.value)?,
        PatchOperation::Replace(replace) => check_depth_below(replace.path.count(), &replace.value)?,
        PatchOperation::Copy(copy) => check_depth_below(copy.path.count(), source(copy.from.as_str()))?,
        PatchOperation::Move(from_to) if from_to.path.count() > from_to.from.count() => {
            let moved = source(from_to.from.as_str());
            check_depth_below(from_to.path.count(), moved)?;
            return Ok(size_bytes(moved));
        }
        PatchOperation::Move(_) | PatchOperation::Remove(_) | PatchOperation::Test(_) => {}
    }
    Ok(0)
}

/// How many elements of lists an operation may move by one place: an insertion or removal moves all elements behind it.
fn moves(object: &Value, operation: &PatchOperation) -> usize {
    let behind = |path: &str| match path.rsplit_once('/') {
        None | Some((_, "-")) => 0,
        Some((around, _)) => object.pointer(around).and_then(Value::as_array).map_or(0, Vec::len),
    };
    match operation {
        PatchOperation::Add(add) => behind(add.path.as_str()),
        PatchOperation::Copy(copy) => behind(copy.path.as_str()),
        PatchOperation::Remove(remove) => behind(remove.path.as_str()),
        PatchOperation::Move(from_to) => behind(from_to.from.as_str()) + behind(from_to.path.as_str()),
        PatchOperation::Replace(_) | PatchOperation::Test(_) => 0,
    }
}

/// Whether an operation tests a missing field for null: upstream's library accepts that, and clients rely on it to add
/// a list only where there is none, as kube-rs does with finalizers.
fn tests_for_nothing(operation: &PatchOperation, object: &Value) -> bool {
    matches!(operation, PatchOperation::Test(test) if test.value.is_null() && is_absent(object, test.path.as_str()))
}

/// The `add` that a `replace` of a missing key amounts to.
fn sets(object: &Value, operation: &PatchOperation) -> Option<PatchOperation> {
    let PatchOperation::Replace(replace) = operation else { return None };
    let absent = is_absent(object, replace.path.as_str());
    absent.then(|| PatchOperation::Add(AddOperation { path: replace.path.clone(), value: replace.value.clone() }))
}

/// Whether a `test` is about a missing key: then it fails.
fn misses(object: &Value, operation: &PatchOperation) -> bool {
    matches!(operation, PatchOperation::Test(test) if is_absent(object, test.path.as_str()))
}

/// Whether the path names a missing key of an existing object.
fn is_absent(object: &Value, path: &str) -> bool {
    let around = path.rsplit_once('/').and_then(|(around, _)| object.pointer(around));
    around.is_some_and(Value::is_object) && object.pointer(path).is_none()
}

/// How many bytes a value takes as JSON.
pub fn size_bytes(value: &Value) -> usize {
    struct Count(usize);
    impl std::io::Write for Count {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            self.0 += bytes.len();
            Ok(bytes.len())
        }
        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }
    let mut count = Count(0);
    // Counting cannot fail.
    let _ = serde_json::to_writer(&mut count, value);
    count.0
}

fn name(operation: &PatchOperation) -> &'static str {
    match operation {
        PatchOperation::Add(_) => "add",
        PatchOperation::Remove(_) => "remove",
        PatchOperation::Replace(_) => "replace",
        PatchOperation::Move(_) => "move",
        PatchOperation::Copy(_) => "copy",
        PatchOperation::Test(_) => "test",
    }
}

/// Upstream's message, followed by the reason, which upstream leaves out.
fn unprocessable(why: &str) -> Status {
    Status::new(422, "Invalid", format!("the server rejected our request due to an error in our request: {why}"))
}

#[cfg(test)]
mod tests {
    use serde_json::json as value;

    use super::*;

    #[test]
    fn invalid_patch_is_rejected() {
        let object = value!({"metadata": {"name": "a"}, "list": [1]});
        let many = vec![value!({"op": "test", "path": "/metadata/name", "value": "a"}); JSON_OPERATIONS_MAX + 1];
        for (patch, code, text) in [
            (value!({}), 400, "decoding"),
            (value!([{"op": "jump", "path": "/a"}]), 400, "decoding"),
            (value!([{"op": "add", "path": "/a"}]), 400, "decoding"),
            (value!([{"op": "add", "path": "a", "value": 1}]), 400, "decoding"),
            (value!([{"op": "test", "path": "/metadata/name", "value": "b"}]), 422, "did not match"),
            (value!([{"op": "test", "path": "/none", "value": "b"}]), 422, "test"),
            (value!([{"op": "remove", "path": "/none"}]), 422, "'/none'"),
            (value!([{"op": "replace", "path": "/none/x", "value": 1}]), 422, "replace"),
            (value!([{"op": "replace", "path": "/list/9", "value": 1}]), 422, "replace"),
            (value!([{"op": "add", "path": "/none/x", "value": 1}]), 422, "add"),
            (value!([{"op": "add", "path": "/list/9", "value": 1}]), 422, "add"),
            (value!([{"op": "copy", "from": "/none", "path": "/x"}]), 422, "copy"),
            (value!([{"op": "move", "from": "/metadata", "path": "/metadata/x"}]), 422, "move"),
            (value!([{"op": "replace", "path": "", "value": 3}]), 422, "not an object"),
            (
                value!([{"op": "add", "path": "/x", "value": 1}, {"op": "test", "path": "/x", "value": 2}]),
                422,
                "operation 1",
            ),
            (Value::Array(many), 413, "10000, got 10001"),
        ] {
            let status = json(&object, patch.to_string().as_bytes()).unwrap_err();
            assert_eq!(status.code, code, "{status}");
            assert!(status.message.contains(text), "{status}");
        }
        assert_eq!(json(&object, b"[{").unwrap_err().code, 400);
        assert_eq!(json(&object, b"").unwrap_err().code, 400);
    }

    #[test]
    fn failed_test_operation_skips_a_policy_patch_without_error() {
        let object = value!({"metadata": {"name": "a"}});
        let run = |first: Value| {
            json_if_tests_hold(&object, vec![first, value!({"op": "replace", "path": "/x", "value": 1})])
        };
        let same = value!({"op": "test", "path": "/metadata/name", "value": "a"});
        assert_eq!(run(same), Ok(Some(value!({"metadata": {"name": "a"}, "x": 1}))));
        for path in ["/metadata/name", "/metadata/none"] {
            assert_eq!(run(value!({"op": "test", "path": path, "value": "b"})), Ok(None), "{path}");
        }
        assert_eq!(run(value!({"op": "test", "path": "/none/x", "value": 1})).unwrap_err().code, 422);
        assert_eq!(run(value!({"op": "remove", "path": "/none"})).unwrap_err().code, 422);
        assert_eq!(run(value!({"op": "test"})).unwrap_err().code, 400);
    }

    #[test]
    fn test_operation_treats_a_missing_field_as_null() {
        let object = value!({"metadata": {"name": "a"}, "list": []});
        let patch = value!([
            {"op": "test", "path": "/metadata/finalizers", "value": null},
            {"op": "add", "path": "/metadata/finalizers", "value": ["example.com/a"]},
        ]);
        let changed = json(&object, patch.to_string().as_bytes()).unwrap();
        assert_eq!(changed["metadata"]["finalizers"], value!(["example.com/a"]));
        assert_eq!(json(&changed, patch.to_string().as_bytes()).unwrap_err().code, 422, "it is there now");
        for path in ["/none/finalizers", "/metadata/name", "/list/0"] {
            let patch = value!([{"op": "test", "path": path, "value": null}]);
            assert_eq!(json(&object, patch.to_string().as_bytes()).unwrap_err().code, 422, "{path}");
        }
    }

    #[test]
    fn growth_through_copy_operations_is_bounded() {
        let object = value!({"a": "x".repeat(1024)});
        let doubling: Vec<Value> =
            (0..40).map(|at| value!({"op": "copy", "from": "", "path": format!("/b{at}")})).collect();
        let status = json(&object, Value::Array(doubling).to_string().as_bytes()).unwrap_err();
        assert_eq!(status.code, 422);
        assert!(status.message.contains("exceeding the limit 3145728"), "{status}");
    }

    #[test]
    fn operations_apply_in_order() {
        let object = value!({"metadata": {"labels": {"a/b": "1"}}, "list": [1, 2]});
        let patch = value!([
            {"op": "test", "path": "/metadata/labels/a~1b", "value": "1"},
            {"op": "replace", "path": "/metadata/labels/a~1b", "value": "2"},
            {"op": "add", "path": "/list/-", "value": 3},
            {"op": "add", "path": "/list/0", "value": 0},
            {"op": "move", "from": "/list/1", "path": "/list/0"},
            {"op": "copy", "from": "/list", "path": "/again"},
            {"op": "remove", "path": "/list/1"},
        ]);
        let changed = json(&object, patch.to_string().as_bytes()).unwrap();
        assert_eq!(changed, value!({"metadata": {"labels": {"a/b": "2"}}, "list": [1, 2, 3], "again": [1, 0, 2, 3]}));
        assert_eq!(json(&object, b"[]").unwrap(), object);
    }
}
