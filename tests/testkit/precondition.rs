//! Preconditions of tests, such as root or a Docker engine. A missing one skips the test on a developer's machine and
//! fails it in CI.

use std::fmt::Arguments;

/// Returns from the test unless a precondition holds; with `CI=true` the test fails instead.
///
/// `require!(is_root(), "root")`, or `require!(let Some(kubectl) = find_kubectl(), "kubectl on the PATH")`.
#[macro_export]
macro_rules! require {
    (let $pattern:pat = $value:expr, $($what:tt)+) => {
        let $pattern = $value else {
            $crate::precondition::missing(format_args!($($what)+));
            return;
        };
    };
    ($holds:expr, $($what:tt)+) => {
        $crate::require!(let true = $holds, $($what)+)
    };
}

/// Reports a missing precondition; see [`require!`].
///
/// # Panics
/// In CI.
#[track_caller]
pub fn missing(what: Arguments<'_>) {
    report(std::env::var("CI").is_ok_and(|value| value == "true"), what);
}

#[track_caller]
fn report(in_ci: bool, what: Arguments<'_>) {
    assert!(!in_ci, "this test requires {what}; CI must provide it");
    eprintln!("SKIPPED: this test requires {what}");
}

#[cfg(test)]
mod tests {
    #[test]
    #[should_panic(expected = "this test requires root")]
    fn a_missing_precondition_fails_in_ci() {
        super::report(true, format_args!("root"));
    }
}
