//! The pulls with a login that are under way. The engine has their image a moment before it is recorded as private, and a pod
//! without the login must not start from it then. Images are told by their names as the pods spell them.

use std::sync::{Mutex, MutexGuard, PoisonError};

/// At most one for each permit to pull.
#[derive(Default)]
pub(crate) struct PrivatePulls(Mutex<Vec<Pull>>);

#[derive(Clone, PartialEq, Eq)]
struct Pull {
    reference: String,
    /// The id of the image that had this name before.
    before: Option<String>,
}

/// The pull counts until this is dropped.
pub(super) struct UnderWay<'a> {
    all: &'a PrivatePulls,
    pull: Pull,
}

impl PrivatePulls {
    /// Notes a pull.
    pub(super) fn begin(&self, reference: &str, before: Option<&str>) -> UnderWay<'_> {
        let pull = Pull { reference: reference.to_owned(), before: before.map(str::to_owned) };
        self.lock().push(pull.clone());
        UnderWay { all: self, pull }
    }

    /// Whether one of them may have brought the image with this name and id.
    pub(super) fn may_have_brought(&self, reference: &str, id: &str) -> bool {
        self.lock().iter().any(|pull| pull.reference == reference && pull.before.as_deref() != Some(id))
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Pull>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for UnderWay<'_> {
    fn drop(&mut self) {
        let mut pulls = self.all.lock();
        if let Some(position) = pulls.iter().position(|pull| *pull == self.pull) {
            pulls.swap_remove(position);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_image_counts_as_private_while_any_authenticated_pull_of_its_name_runs() {
        let pulls = PrivatePulls::default();
        let (refused, accepted) = (pulls.begin("app", Some("old")), pulls.begin("app", Some("old")));
        assert!(!pulls.may_have_brought("app", "old") && !pulls.may_have_brought("other", "new"));
        drop(refused);
        assert!(pulls.may_have_brought("app", "new"));
        drop(accepted);
        assert!(!pulls.may_have_brought("app", "new"));
    }
}
