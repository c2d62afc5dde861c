//! The tolerations that admission injects into pods, as opposed to those that users write. Pure.
//!
//! Pods are stored with `tolerationSeconds: 2`, which leaders older than 0.3.0 take literally. Here it stands for the
//! default, whose length depends on the pod and on why its node is not Ready.

use k8s_openapi::api::core::v1::Toleration;
use objects::defaulting::TOLERATION_SECONDS;

use super::decide::{NOT_READY, UNREACHABLE};

/// The toleration of a taint, as admission injects it.
fn injected(key: &str) -> Toleration {
    Toleration {
        key: Some(key.to_owned()),
        operator: Some("Exists".to_owned()),
        effect: Some("NoExecute".to_owned()),
        toleration_seconds: Some(TOLERATION_SECONDS),
        value: None,
    }
}

/// A pod's effective tolerations: each injected one lasts `seconds`, or is dropped if the user has added another one for
/// its taint. `template` has the tolerations in the pod template of the pod's controller.
pub(super) fn resolve(tolerations: &[Toleration], template: &[Toleration], seconds: i64) -> Vec<Toleration> {
    let mut effective = tolerations.to_vec();
    let position = |key: &str| tolerations.iter().position(|one| *one == injected(key));
    // Admission appends `not-ready` first.
    let is_out_of_order = position(UNREACHABLE).zip(position(NOT_READY)).is_some_and(|(first, second)| first < second);
    for key in [NOT_READY, UNREACHABLE] {
        let default = injected(key);
        if position(key).is_none() || template.contains(&default) || (key == UNREACHABLE && is_out_of_order) {
            continue;
        }
        effective.retain(|one| *one != default);
        if !placement::tolerates(&effective, key, "", "NoExecute") {
            effective.push(Toleration { toleration_seconds: Some(seconds), ..default });
        }
    }
    effective
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_injected_tolerations_get_the_default() {
        let (not_ready, unreachable) = (|| injected(NOT_READY), || injected(UNREACHABLE));
        let written = |seconds| Toleration { toleration_seconds: seconds, ..unreachable() };
        let any_operator = Toleration { operator: None, ..unreachable() };
        // The pod's tolerations, those of its template, and the seconds of those that match `unreachable` afterwards.
        for (case, pod, template, expected) in [
            ("injected", vec![not_ready(), unreachable()], vec![], vec![Some(77)]),
            ("shorter", vec![written(Some(1)), not_ready()], vec![], vec![Some(1)]),
            ("upstream's default", vec![written(Some(300)), not_ready()], vec![], vec![Some(300)]),
            ("forever", vec![written(None), not_ready()], vec![], vec![None]),
            ("2 in the template", vec![not_ready(), unreachable()], vec![unreachable()], vec![Some(2)]),
            ("2 in a bare pod", vec![unreachable(), not_ready()], vec![], vec![Some(2)]),
            ("2 in another form", vec![not_ready(), any_operator], vec![], vec![Some(2)]),
            ("added later", vec![not_ready(), unreachable(), written(Some(900))], vec![], vec![Some(900)]),
            ("none", vec![], vec![], vec![]),
        ] {
            let effective = resolve(&pod, &template, 77);
            let matching =
                effective.iter().filter(|one| placement::toleration_matches(one, UNREACHABLE, "", "NoExecute"));
            assert_eq!(matching.map(|one| one.toleration_seconds).collect::<Vec<_>>(), expected, "{case}");
        }
    }
}
