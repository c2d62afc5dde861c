//! Reads and writes the records of `access_model`. Each revision of a record is decoded once.

use std::sync::Arc;

use access_model::{Record, digest};
use jiff::Timestamp;
use objects::{Key, Kind, Object, Resource, Status};
use serde_json::{Value, json};
use state::{Change, Precondition, State, Stored, Term};

/// The label with the digest of [`Record::user`].
pub const USER_LABEL: &str = "access.barque/user";
/// The label with [`Record::expires`], in seconds.
const EXPIRES_LABEL: &str = "access.barque/expires";

/// The key of a record.
pub fn key<T: Record>(name: &str) -> Key {
    Key::new(T::RESOURCE, "", name)
}

/// The content of a record; `None` if it is damaged.
pub fn read<T: Record>(stored: &Stored) -> Option<Arc<T>> {
    let decode = |stored: &Stored| serde_json::from_value(stored.decode::<Value>().ok()?["spec"].take()).ok();
    Option::clone(&stored.summary(decode))
}

/// The record of this name.
pub fn get<T: Record>(state: &State, name: &str) -> Option<Arc<T>> {
    read(state.get(&key::<T>(name))?)
}

/// The records whose names begin with `prefix`.
pub fn list<T: Record>(state: &State, prefix: &str) -> Vec<Arc<T>> {
    let named = state.list_from(key::<T>(prefix)).take_while(|stored| stored.key.name.starts_with(prefix));
    named.filter_map(|stored| read(stored)).collect()
}

/// The records of a user.
pub fn of_user<T: Record>(state: &State, user: &str) -> Vec<Arc<T>> {
    let user = digest(user);
    state.find(&T::RESOURCE.into(), "", Term::Label(USER_LABEL, &user)).filter_map(|stored| read(stored)).collect()
}

/// When a record of any type is to be deleted.
pub fn expires(stored: &Stored) -> Option<Timestamp> {
    Timestamp::from_second(stored.meta().label(EXPIRES_LABEL)?.parse().ok()?).ok()
}

/// A record as it is stored. Equal records give equal objects.
///
/// # Errors
/// When it cannot be serialized.
pub fn object<T: Record>(record: &T) -> Result<(Key, Object), objects::Error> {
    let (key, mut labels) = (key::<T>(&record.name()), json!({}));
    if let Some(user) = record.user() {
        labels[USER_LABEL] = json!(digest(user));
    }
    if let Some(expires) = record.expires() {
        labels[EXPIRES_LABEL] = json!(expires.as_second().to_string());
    }
    let kind = Kind::undeclared("barque", "v1", "AccessRecord", Resource::from(T::RESOURCE).plural(), false);
    let metadata = json!({"name": key.name, "uid": digest(&key.to_string()), "labels": labels});
    let value = json!({"apiVersion": kind.api_version(), "kind": kind.kind, "metadata": metadata, "spec": record});
    Ok((key, Object::new(&kind, &value)?))
}

/// The change that stores a record.
///
/// # Errors
/// 500 when it cannot be serialized.
pub fn put<T: Record>(record: &T) -> Result<Change, Status> {
    let (key, object) = object(record).map_err(Status::internal)?;
    Ok(Change::Put { key, object: Arc::new(object) })
}

/// The change that stores a record, or without one deletes that of this name, if it exists.
///
/// # Errors
/// As [`put`].
pub fn replacement<T: Record>(state: &State, name: &str, record: Option<&T>) -> Result<Option<Change>, Status> {
    match record {
        Some(record) => put(record).map(Some),
        None => Ok(state.get(&key::<T>(name)).map(|stored| Change::Delete { key: stored.key.clone() })),
    }
}

/// The precondition that a record stays as it is in `state`, or absent.
pub fn unchanged<T: Record>(state: &State, name: &str) -> Precondition {
    let key = key::<T>(name);
    match state.get(&key) {
        Some(stored) => Precondition::Unchanged { key, revision: stored.revision },
        None => Precondition::Absent(key),
    }
}
