//! The objects of a collection that a list, watch or deletion selects.

use std::sync::Arc;

use objects::selector::{Fields, Labels};
use objects::{IndexedMeta, Key, Kind, Status};
use state::{State, Stored, Term};
use store::{Filter, Property};

use crate::context::RequestContext;
use crate::describe::object;
use crate::http::query::Query;
use registry::Target;
use registry::custom_resources::conversion;

/// Most objects that a list or watch examines before it lets other tasks run.
pub const SCAN_MAX: usize = 4096;
/// Most label requirements, and most values of one, that are looked up in an index; others are only checked.
const LOOKUPS_MAX: usize = 16;
/// The fields that the state indexes for some resource.
const INDEXED_FIELDS: [&str; 4] = ["spec.nodeName", "involvedObject.name", "status.phase", "type"];

/// Label and field selectors for the objects of a collection.
#[derive(Debug, Clone)]
pub struct Selection {
    target: Target,
    labels: Labels,
    fields: Fields,
}

impl Selection {
    /// Reads `labelSelector` and `fieldSelector`.
    ///
    /// # Errors
    /// 400 for selectors that do not parse.
    pub fn parse(target: &Target, query: &Query) -> Result<Self, Status> {
        let labels = query.get("labelSelector").map_or_else(|| Ok(Labels::everything()), Labels::parse)?;
        let fields = query
            .get("fieldSelector")
            .map_or_else(|| Ok(Fields::everything()), |text| Fields::parse(&target.kind, text))?;
        Ok(Self { target: target.clone(), labels, fields })
    }

    /// The kind, in the requested version.
    pub fn kind(&self) -> &Kind {
        &self.target.kind
    }

    /// Whether an object is selected.
    pub fn matches(&self, stored: &Stored) -> bool {
        (self.target.namespace.is_empty() || *stored.key.namespace == *self.target.namespace)
            && self.labels.matches(&stored.meta().labels)
            && self.fields_match(stored)
    }

    fn fields_match(&self, stored: &Stored) -> bool {
        let kind = &self.target.kind;
        if kind.custom.is_none() || !self.fields.needs_object() {
            return self.fields.matches(&stored.key, stored.meta());
        }
        // Selectable fields and defaults may have changed since the object was stored.
        object::shown(kind, stored).is_ok_and(|shown| self.fields.matches(&stored.key, &IndexedMeta::of(kind, &shown)))
    }

    /// The selected objects of a state from `from` on, in list order. For kinds that a webhook converts, see
    /// [`Self::shown`].
    pub fn of<'a>(&'a self, state: &'a State, from: Option<Key>) -> impl Iterator<Item = &'a Arc<Stored>> {
        self.candidates(state, from).filter(move |stored| self.matches(stored))
    }

    /// At most `limit` of the selected objects in the requested version, and the rest behind them. Selectors apply to
    /// the converted objects. Without selectors a page takes one call of the webhook.
    ///
    /// # Errors
    /// 500 when a webhook does not convert them.
    pub async fn shown(
        &self,
        context: &RequestContext,
        state: &State,
        start: Start,
        limit: usize,
    ) -> Result<(Vec<Arc<Stored>>, Option<Rest>), Status> {
        let total = self.total(state, &start);
        let mut candidates = self.candidates(state, start.from);
        let conversions = &context.api.registry.conversions;
        let mut objects = Vec::new();
        while objects.len() < limit {
            let batch: Vec<Arc<Stored>> = candidates.by_ref().take(limit - objects.len()).cloned().collect();
            if batch.is_empty() {
                return Ok((objects, None));
            }
            let shown = conversions.read(&self.target.kind, batch, context.deadline).await?;
            objects.extend(shown.into_iter().filter(|stored| self.matches(stored)));
        }
        Ok((objects, self.rest_of(candidates, total, limit)))
    }

    /// The rest behind `limit` selected objects.
    pub fn rest(&self, state: &State, start: Start, limit: usize) -> Option<Rest> {
        if limit == usize::MAX {
            return None;
        }
        let total = self.total(state, &start);
        self.rest_of(self.of(state, start.from).skip(limit), total, limit)
    }

    /// Whether [`Self::rest`] is sure to examine few objects.
    pub fn is_rest_cheap(&self, state: &State, start: &Start, limit: usize) -> bool {
        limit == usize::MAX
            || state.count(&self.target.kind.resource()) <= SCAN_MAX
            || (limit <= SCAN_MAX && self.is_everything() && self.total(state, start).is_some())
    }

    /// The number of objects from `start` on, if it is known without counting.
    fn total(&self, state: &State, start: &Start) -> Option<usize> {
        match start.from {
            None if self.target.namespace.is_empty() => Some(state.count(&self.target.kind.resource())),
            _ => start.remaining,
        }
    }

    fn rest_of<'a>(
        &self,
        mut rest: impl Iterator<Item = &'a Arc<Stored>>,
        total: Option<usize>,
        limit: usize,
    ) -> Option<Rest> {
        let next = rest.next()?.key.clone();
        let known = total.and_then(|total| total.checked_sub(limit)).filter(|remaining| *remaining > 0);
        Some((next, self.is_everything().then(|| known.unwrap_or_else(|| 1 + rest.count()))))
    }

    /// The objects of the collection that the index cannot rule out, before selectors are applied.
    pub fn candidates<'a>(
        &'a self,
        state: &'a State,
        from: Option<Key>,
    ) -> Box<dyn Iterator<Item = &'a Arc<Stored>> + Send + 'a> {
        let (kind, namespace) = (&self.target.kind, self.namespace());
        if let Some(name) = self.fields.exact("metadata.name").filter(|_| !kind.namespaced || !namespace.is_empty()) {
            let key = Key::new(kind.resource(), namespace, name);
            return Box::new(state.get(&key).filter(|_| from.is_none_or(|from| from <= key)).into_iter());
        }
        let first = Key::new(kind.resource(), namespace, "");
        let from = from.filter(|from| *from > first).unwrap_or(first);
        let mut groups: Vec<Vec<Term<'_>>> = self.indexed_fields().into_iter().map(|term| vec![term]).collect();
        for (key, values) in self.indexed_labels() {
            groups.push(values.iter().map(|value| Term::Label(key, value)).collect());
        }
        let candidates = state.candidates(from, &groups);
        Box::new(candidates.take_while(move |stored| namespace.is_empty() || *stored.key.namespace == *namespace))
    }

    /// A filter for a watch that passes all selected objects, by the property that is likely to be the rarest.
    pub fn filter(&self) -> Filter {
        let fields = self.indexed_fields();
        let field = |term: &Term<'_>| match *term {
            Term::Field(path, value) => Some(Property::Field(path, value.to_owned())),
            _ => None,
        };
        let name = self.fields.exact("metadata.name").map(|name| Property::Name(name.to_owned()));
        let node = || fields.iter().filter(|term| matches!(term, Term::Field("spec.nodeName", _))).find_map(field);
        let label =
            || self.indexed_labels().first().map(|(key, values)| Property::Label((*key).to_owned(), values.to_vec()));
        let property = name.or_else(node).or_else(label).or_else(|| fields.iter().find_map(field));
        Filter { namespace: self.namespace().into(), property: property.unwrap_or_default() }
    }

    /// The namespace in the path or in the field selector; empty for all.
    fn namespace(&self) -> &str {
        match self.target.namespace.as_str() {
            "" => self.fields.exact("metadata.namespace").unwrap_or(""),
            namespace => namespace,
        }
    }

    fn indexed_fields(&self) -> Vec<Term<'_>> {
        let resource = self.target.kind.resource();
        INDEXED_FIELDS.into_iter().filter_map(|path| Term::field(&resource, path, self.fields.exact(path)?)).collect()
    }

    fn indexed_labels(&self) -> Vec<(&str, &[String])> {
        // A conversion webhook may change labels.
        if conversion::is_needed(&self.target.kind) {
            return Vec::new();
        }
        self.labels.required().filter(|(_, values)| values.len() <= LOOKUPS_MAX).take(LOOKUPS_MAX).collect()
    }

    fn is_everything(&self) -> bool {
        self.labels.is_everything() && self.fields.is_everything()
    }
}

/// The start of a page.
#[derive(Debug, Clone, Default)]
pub struct Start {
    /// The first object; `None` for the first one of the collection.
    pub from: Option<Key>,
    /// The number of objects from there on, if an earlier page has counted them.
    pub remaining: Option<usize>,
}

/// The objects behind a page: the first of them, and their number where that is known.
pub type Rest = (Key, Option<usize>);
