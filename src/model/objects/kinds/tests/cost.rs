//! Defaulting, validation, warnings, columns and field ownership take time about proportional to the length of a list.
//!
//! A step fails if one long list takes much more of this thread's processor time than the same elements in short lists.
//! Other load on the machine adds to neither.

use std::hint::black_box;
use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

use super::places::{element, places};
use super::{NOW, of, sample};
use crate::fields::Label;
use crate::{Kind, columns, defaulting, lifecycle, managed_fields, patch, validation};

/// How many short lists a long one is compared with. Quadratic work takes this many times as long, n log n at most 1.5.
const PARTS: u32 = 16;

/// The length at which all steps are tried. Those that look slow are measured at four times this length.
const LENGTH: usize = 2560;

type Step = (&'static str, fn(&Kind, &Value));

const DEFAULTING: Step = ("defaulting", |kind, object| {
    let mut object = object.clone();
    defaulting::apply(kind, &mut object);
    drop(lifecycle::prepare_create(kind, &mut object, "u", NOW, "abcde"));
});
const VALIDATION: Step = ("validation", |kind, object| drop(black_box(validation::create(kind, object))));
const WARNINGS_AND_COLUMNS: Step = ("warnings and columns", |kind, object| {
    black_box((validation::warnings(kind, None, object), columns::cells(kind, object, jiff::Timestamp::UNIX_EPOCH)));
});
const UPDATE: Step = ("update", |kind, old| {
    let mut new = old.clone();
    drop(lifecycle::prepare_update(kind, old, &mut new, None));
    black_box(validation::update(kind, old, &new));
});
const RESIZE: Step =
    ("resize", |kind, old| drop(lifecycle::prepare_update(kind, old, &mut old.clone(), Some("resize"))));
const DEBUG: Step = ("ephemeral containers", |_, old| drop(black_box(validation::ephemeral_containers(old, old))));
const OWNERSHIP: Step = ("field ownership", |kind, object| {
    let mut live = object.clone();
    managed_fields::update(kind, None, &mut live, "creator", NOW, None).unwrap();
    let applied = managed_fields::without_entries(object);
    drop(black_box(patch::apply(kind, Some(&live), &applied, "applier", false, NOW, None)));
});
const STRATEGIC: Step = ("strategic merge", |kind, object| drop(black_box(patch::strategic(kind, object, object))));

/// The processor time that this thread takes for some work, to a tick of the kernel's clock.
fn processor_time(work: impl FnOnce()) -> Duration {
    let now = || {
        let counters = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap();
        Duration::from_nanos(counters.split(' ').next().unwrap().parse().unwrap())
    };
    let before = now();
    work();
    now() - before
}

/// Whether the long input takes more than three times as long as its parts, in each of three measurements.
fn is_superlinear<T>(input: &dyn Fn(usize) -> T, work: &dyn Fn(&T)) -> bool {
    let (short, long) = (input(4 * LENGTH / PARTS as usize), input(4 * LENGTH));
    (0..3).all(|_| {
        // The faster of two: a pause of a virtual machine can count as processor time, and would hide a quadratic loop.
        let parts = || processor_time(|| (0..PARTS).for_each(|_| work(&short)));
        let in_parts = parts().min(parts());
        processor_time(|| work(&long)) > 3 * in_parts + Duration::from_millis(50)
    })
}

/// The steps that are superlinear in the length of a list of the object.
fn superlinear(kind: &Kind, object: &dyn Fn(usize) -> Value, steps: &[Step]) -> Vec<&'static str> {
    let (short, long) = (object(LENGTH / PARTS as usize), object(LENGTH));
    let is_slow = |step: &&Step| {
        // Too short for the processor's clock. It only selects what is worth measuring; the first run builds tables.
        let elapsed = || {
            let started = Instant::now();
            step.1(kind, &short);
            started.elapsed()
        };
        let expected = elapsed().min(elapsed()) * PARTS;
        processor_time(|| step.1(kind, &long)) > expected * 3 / 2 + Duration::from_millis(8)
            && is_superlinear::<Value>(object, &|object| step.1(kind, object))
    };
    steps.iter().filter(is_slow).map(|step| step.0).collect()
}

fn many(length: usize, one: impl Fn(usize) -> Value) -> Value {
    (0..length).map(one).collect()
}

fn keyed(length: usize, prefix: &str, value: &str) -> Value {
    (0..length).map(|at| (format!("{prefix}{at}"), json!(value))).collect()
}

fn named(length: usize) -> Value {
    many(length, |at| json!({"name": format!("e{at}")}))
}

#[test]
fn complexity_check_detects_a_quadratic_loop() {
    let names = |length: usize| -> Vec<String> { (0..length).map(|at| format!("e{at}")).collect() };
    assert!(is_superlinear::<Vec<String>>(&names, &|names| {
        black_box((0..names.len()).filter(|&at| names[..at].contains(&names[at])).count());
    }));
}

#[test]
fn no_list_or_map_of_any_kind_takes_quadratic_time() {
    let (mut random, mut slow) = (StdRng::seed_from_u64(25), Vec::new());
    let places = places(|field| field.label != Label::Single, false);
    assert!(places.len() > 200, "{}", places.len());
    for place in places {
        let mut steps = vec![DEFAULTING, VALIDATION, WARNINGS_AND_COLUMNS];
        if place.kind.declared.prepare_update.is_some() {
            steps.push(UPDATE);
        }
        if random.random_ratio(1, 32) && !place.name().contains("managedFields") {
            steps.extend([OWNERSHIP, STRATEGIC]);
        }
        // Distinct elements make searches long, repeated ones make many errors.
        let distinct = if random.random_ratio(1, 8) { &[usize::MAX, 2][..] } else { &[usize::MAX][..] };
        for distinct in distinct {
            let object = |length: usize| {
                let one = |at: usize| element(place.field.ty, at % distinct);
                place.filled(match place.field.label {
                    Label::Map => (0..length).map(|at| (format!("k{at}"), one(at))).collect(),
                    _ => many(length, one),
                })
            };
            slow.extend(
                superlinear(place.kind, &object, &steps).iter().map(|step| format!("{}: {step}", place.name())),
            );
        }
    }
    assert!(slow.is_empty(), "{slow:#?}");
}

#[test]
fn processing_objects_with_two_related_long_lists_takes_subquadratic_time() {
    type Case = (&'static str, &'static [Step], fn(usize) -> Value);
    let cases: [Case; 17] = [
        (
            "Pod",
            &[WARNINGS_AND_COLUMNS],
            |n| json!({"spec": {"containers": [{"ports": many(n, |_| json!({"containerPort": 1}))}]}}),
        ),
        (
            "Pod",
            &[VALIDATION],
            |n| json!({"spec": {"containers": [{"volumeMounts": named(n), "volumeDevices": named(n)}]}}),
        ),
        (
            "Pod",
            &[VALIDATION],
            |n| json!({"spec": {"resourceClaims": named(n), "containers": [{"resources": {"claims": named(n)}}]}}),
        ),
        ("Pod", &[OWNERSHIP, STRATEGIC], |n| json!({"spec": {"containers": [{"name": "c", "env": named(n)}]}})),
        ("Pod", &[RESIZE], |n| json!({"spec": {"containers": named(n)}})),
        ("Pod", &[DEBUG], |n| {
            let debuggers = many(n, |at| json!({"name": format!("d{at}"), "targetContainerName": "none"}));
            json!({"spec": {"containers": named(n), "ephemeralContainers": debuggers}})
        }),
        ("Pod", &[DEFAULTING, VALIDATION], |n| {
            let keys = many(n, |at| json!(format!("k{at}")));
            let expressions = many(n, |at| json!({"key": format!("e{at}"), "operator": "Exists"}));
            let constraint = json!({"matchLabelKeys": keys, "labelSelector": {"matchExpressions": expressions}});
            json!({"metadata": {"labels": keyed(n, "k", "v")}, "spec": {"topologySpreadConstraints": [constraint]}})
        }),
        ("Pod", &[DEFAULTING], |n| {
            let sidecars =
                many(n, |at| json!({"restartPolicy": "Always", "resources": {"limits": {format!("a/{at}"): "1"}}}));
            json!({"spec": {"resources": {"limits": {"cpu": "1"}}, "initContainers": sidecars}})
        }),
        ("Pod", &[WARNINGS_AND_COLUMNS], |n| {
            json!({"spec": {"readinessGates": many(n, |_| json!({"conditionType": "a"}))},
                "status": {"conditions": many(n, |_| json!({"type": "b"}))}})
        }),
        (
            "Endpoints",
            &[WARNINGS_AND_COLUMNS],
            |n| json!({"subsets": [{"addresses": many(n / 4, |_| json!({"ip": "10.0.0.1"})), "ports": named(n / 4)}]}),
        ),
        (
            "ResourceQuota",
            &[VALIDATION],
            |n| json!({"spec": {"hard": keyed(n, "a/", "1"), "scopes": many(n, |_| json!("BestEffort"))}}),
        ),
        (
            "StatefulSet",
            &[VALIDATION],
            |n| json!({"spec": {"volumeClaimTemplates": many(n, |at| json!({"metadata": {"name": format!("e{at}")}}))}}),
        ),
        (
            "ConfigMap",
            &[VALIDATION],
            |n| json!({"metadata": {"ownerReferences": many(n, |_| json!({"controller": true}))}}),
        ),
        (
            "ConfigMap",
            &[UPDATE],
            |n| json!({"metadata": {"deletionTimestamp": NOW, "finalizers": many(n, |at| json!(format!("a/{at}")))}}),
        ),
        ("ConfigMap", &[OWNERSHIP], |n| json!({"data": keyed(n, "k", "v")})),
        ("ConfigMap", &[OWNERSHIP], |n| json!({"metadata": {"managedFields": managers(n, "Update")}})),
        ("ConfigMap", &[OWNERSHIP], |n| json!({"metadata": {"managedFields": managers(n, "Apply")}})),
    ];
    for (number, (kind, steps, patch)) in cases.into_iter().enumerate() {
        let slow = superlinear(of(kind), &|length| sample(kind, patch(length)), steps);
        assert!(slow.is_empty(), "case {number}, {kind}: {slow:?}");
    }
}

fn managers(count: usize, operation: &str) -> Value {
    many(count, |at| {
        json!({"manager": format!("m{at}"), "operation": operation, "apiVersion": "v1", "fieldsType": "FieldsV1",
            "fieldsV1": {"f:data": {format!("f:other{at}"): {}}}})
    })
}
