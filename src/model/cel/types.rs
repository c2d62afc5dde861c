//! Types of values, with the maximum sizes that a schema declares.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use crate::escaping::RESERVED;

/// The type of a value, as far as it is known before evaluation.
#[derive(Debug, Clone, PartialEq)]
pub enum Type {
    /// Known only during the evaluation.
    Dyn,
    /// `null`.
    Null,
    /// `true`, `false`.
    Bool,
    /// 64 bits, signed.
    Int,
    /// 64 bits, unsigned.
    Uint,
    /// IEEE 754, 64 bits.
    Double,
    /// Unicode text.
    String,
    /// Octets; base64 in JSON.
    Bytes,
    /// A point in time; RFC 3339 in JSON.
    Timestamp,
    /// A length of time; Go's notation in JSON.
    Duration,
    /// A list.
    List(Arc<ListType>),
    /// A map: keys, values.
    Map(Arc<(DeclType, DeclType)>),
    /// Named fields.
    Object(Arc<ObjectType>),
    /// A value that may be absent.
    Optional(Arc<DeclType>),
    /// The type of a type.
    Type(Arc<Type>),
    /// A type whose values only functions make and read, by its name, as `kubernetes.Quantity`.
    Opaque(&'static str),
    /// A type variable of the type checker. Never in a compiled program.
    Variable(usize),
    /// The type of an expression whose error was already reported.
    Error,
}

/// A declaration: a type and the maximum size of its values; upstream's `DeclType`.
#[derive(Debug, Clone, PartialEq)]
pub struct DeclType {
    /// The type.
    pub ty: Type,
    /// Most elements of a list or map, code points of a string, bytes, where a schema declares it.
    pub max: Option<u64>,
}

/// A list's items, and what makes two lists equal.
#[derive(Debug, Clone, PartialEq)]
pub struct ListType {
    /// Each item.
    pub item: DeclType,
    /// The meaning of `==` and `+`.
    pub semantics: ListSemantics,
}

/// `x-kubernetes-list-type`: the meaning of `==` and `+` for lists.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ListSemantics {
    /// Item by item.
    Atomic,
    /// Without order; `+` adds items that are not there.
    Set,
    /// Without order, by these fields of the items; `+` replaces items with the same key.
    Map(Vec<String>),
}

/// An object's name and fields.
#[derive(Debug, Clone)]
pub struct ObjectType {
    /// Names the type in messages; two object types are the same when their names are.
    pub name: String,
    /// By the name that expressions use ([`escape`](crate::escape)d).
    pub fields: BTreeMap<String, Field>,
}

impl PartialEq for ObjectType {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

impl ObjectType {
    /// The field that an expression calls `name`: a reserved word may be written as it is.
    pub(crate) fn field(&self, name: &str) -> Option<&Field> {
        let escaped = || RESERVED.contains(&name).then(|| format!("__{name}__"));
        self.fields.get(name).or_else(|| self.fields.get(&escaped()?))
    }
}

/// One field of an object.
#[derive(Debug, Clone)]
pub struct Field {
    /// Its name in JSON.
    pub name: String,
    /// The declaration of its value.
    pub decl: DeclType,
}

impl From<Type> for DeclType {
    fn from(ty: Type) -> Self {
        Self { ty, max: None }
    }
}

impl DeclType {
    /// `ty`, at most `max` large.
    pub fn bounded(ty: Type, max: u64) -> Self {
        Self { ty, max: Some(max) }
    }

    /// An object called `name` with fields named as expressions spell them.
    pub fn object(name: impl Into<String>, fields: impl IntoIterator<Item = (String, DeclType)>) -> Self {
        let fields = fields.into_iter().map(|(name, decl)| (name.clone(), Field { name, decl })).collect();
        Type::Object(Arc::new(ObjectType { name: name.into(), fields })).into()
    }
}

impl Type {
    /// A list of `item`s in order.
    pub fn list(item: impl Into<DeclType>) -> Self {
        Self::List(Arc::new(ListType { item: item.into(), semantics: ListSemantics::Atomic }))
    }

    /// A map.
    pub fn map(key: impl Into<DeclType>, value: impl Into<DeclType>) -> Self {
        Self::Map(Arc::new((key.into(), value.into())))
    }

    /// An optional.
    pub fn optional(inner: impl Into<DeclType>) -> Self {
        Self::Optional(Arc::new(inner.into()))
    }

    /// Whether values have a size that does not depend on the input.
    pub(crate) fn is_scalar(&self) -> bool {
        match self {
            Self::Bool | Self::Int | Self::Uint | Self::Double | Self::Timestamp | Self::Duration => true,
            Self::Optional(inner) => inner.ty.is_scalar(),
            _ => false,
        }
    }
}

impl fmt::Display for Type {
    /// As upstream's messages name types.
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Dyn => out.write_str("dyn"),
            Self::Null => out.write_str("null"),
            Self::Bool => out.write_str("bool"),
            Self::Int => out.write_str("int"),
            Self::Uint => out.write_str("uint"),
            Self::Double => out.write_str("double"),
            Self::String => out.write_str("string"),
            Self::Bytes => out.write_str("bytes"),
            Self::Timestamp => out.write_str("timestamp"),
            Self::Duration => out.write_str("duration"),
            Self::List(list) => write!(out, "list({})", list.item.ty),
            Self::Map(entry) => write!(out, "map({}, {})", entry.0.ty, entry.1.ty),
            Self::Object(object) => out.write_str(&object.name),
            Self::Optional(inner) => write!(out, "optional_type({})", inner.ty),
            Self::Type(of) => write!(out, "type({of})"),
            Self::Opaque(name) => out.write_str(name),
            Self::Variable(number) => write!(out, "_var{number}"),
            Self::Error => out.write_str("!error!"),
        }
    }
}

/// The type variables of an expression that is being checked, and the types that they are bound to.
#[derive(Debug, Default)]
pub(crate) struct Bindings {
    bound: Vec<Option<DeclType>>,
    /// Variables in the order in which they were bound, and what they were before: what [`Bindings::undo`] takes back.
    trail: Vec<(usize, Option<DeclType>)>,
}

impl Bindings {
    pub fn fresh(&mut self) -> Type {
        self.bound.push(None);
        Type::Variable(self.bound.len() - 1)
    }

    /// The current state, for [`Bindings::undo`].
    pub fn mark(&self) -> (usize, usize) {
        (self.bound.len(), self.trail.len())
    }

    /// Removes all variables and bindings that were made since `mark`.
    pub fn undo(&mut self, (variables, bindings): (usize, usize)) {
        for (number, before) in self.trail.drain(bindings..).rev() {
            if let Some(slot) = self.bound.get_mut(number) {
                *slot = before;
            }
        }
        self.bound.truncate(variables);
    }

    /// Follows variables at the top: `shape` with what its type is bound to, if it is.
    pub fn resolve(&self, decl: &DeclType) -> DeclType {
        let mut decl = decl.clone();
        while let Type::Variable(number) = decl.ty {
            match self.bound.get(number) {
                Some(Some(found)) => decl = DeclType { ty: found.ty.clone(), max: decl.max.or(found.max) },
                _ => break,
            }
        }
        decl
    }

    /// `shape` with every variable replaced; unbound ones stay, or become `dyn` in the `end`.
    pub fn substitute(&self, decl: &DeclType, end: bool) -> DeclType {
        let decl = self.resolve(decl);
        let ty = match &decl.ty {
            Type::Variable(_) if end => Type::Dyn,
            Type::List(list) => Type::List(Arc::new(ListType {
                item: self.substitute(&list.item, end),
                semantics: list.semantics.clone(),
            })),
            Type::Map(entry) => Type::map(self.substitute(&entry.0, end), self.substitute(&entry.1, end)),
            Type::Optional(inner) => Type::optional(self.substitute(inner, end)),
            Type::Type(of) => Type::Type(Arc::new(self.substitute(&(**of).clone().into(), end).ty)),
            other => other.clone(),
        };
        DeclType { ty, max: decl.max }
    }

    fn occurs(&self, number: usize, decl: &DeclType) -> bool {
        let decl = self.resolve(decl);
        match &decl.ty {
            Type::Variable(other) => *other == number,
            Type::List(list) => self.occurs(number, &list.item),
            Type::Map(entry) => self.occurs(number, &entry.0) || self.occurs(number, &entry.1),
            Type::Optional(inner) => self.occurs(number, inner),
            Type::Type(of) => self.occurs(number, &(**of).clone().into()),
            _ => false,
        }
    }

    fn bind(&mut self, number: usize, decl: &DeclType) -> bool {
        if decl.ty == Type::Variable(number) {
            return true;
        }
        if self.occurs(number, decl) {
            return false;
        }
        self.set(number, decl.clone());
        true
    }

    fn set(&mut self, number: usize, decl: DeclType) {
        if let Some(slot) = self.bound.get_mut(number) {
            self.trail.push((number, slot.replace(decl)));
        }
    }

    /// Of two types that fit each other the one that takes the values of both: the one with more of `dyn` in it.
    pub fn most_general(&self, one: &DeclType, two: &DeclType) -> DeclType {
        let (one, two) = (self.resolve(one), self.resolve(two));
        if two.ty == Type::Null || one.ty != Type::Null && self.covers(&one, &two) { one } else { two }
    }

    fn covers(&self, one: &DeclType, two: &DeclType) -> bool {
        let (one, two) = (self.resolve(one), self.resolve(two));
        match (&one.ty, &two.ty) {
            (Type::Dyn | Type::Error | Type::Variable(_), _) => true,
            (_, Type::Dyn) => false,
            (Type::List(one), Type::List(two)) => self.covers(&one.item, &two.item),
            (Type::Map(one), Type::Map(two)) => self.covers(&one.0, &two.0) && self.covers(&one.1, &two.1),
            (Type::Optional(one), Type::Optional(two)) => self.covers(one, two),
            _ => true,
        }
    }

    /// Whether a value of `given` may stand where `wanted` is; if so, binds variables of both.
    pub fn assign(&mut self, wanted: &DeclType, given: &DeclType) -> bool {
        let mark = self.mark();
        let fits = self.unify(wanted, given);
        if !fits {
            self.undo(mark);
        }
        fits
    }

    fn unify(&mut self, wanted: &DeclType, given: &DeclType) -> bool {
        // A variable that is bound already grows to what takes both values: `b ? 1 : dyn(x)` is dynamic.
        if let Type::Variable(number) = wanted.ty
            && let Some(Some(before)) = self.bound.get(number).cloned()
        {
            if !self.unify(&before, given) {
                return false;
            }
            let general = self.most_general(&before, given);
            if general != before && !self.occurs(number, &general) {
                self.set(number, general);
            }
            return true;
        }
        let (wanted, given) = (self.resolve(wanted), self.resolve(given));
        match (&wanted.ty, &given.ty) {
            (Type::Variable(number), _) => self.bind(*number, &given),
            (_, Type::Variable(number)) => self.bind(*number, &wanted),
            (Type::Dyn | Type::Error, _) | (_, Type::Dyn | Type::Error) => true,
            (Type::List(wanted), Type::List(given)) => self.unify(&wanted.item, &given.item),
            (Type::Map(wanted), Type::Map(given)) => self.unify(&wanted.0, &given.0) && self.unify(&wanted.1, &given.1),
            (Type::Optional(wanted), Type::Optional(given)) => self.unify(wanted, given),
            // Types compare as values, whatever they are the types of.
            (Type::Type(_), Type::Type(_)) => true,
            (nullable, Type::Null) | (Type::Null, nullable) => matches!(
                nullable,
                Type::Null | Type::Object(_) | Type::Opaque(_) | Type::Timestamp | Type::Duration | Type::Optional(_)
            ),
            (wanted, given) => wanted == given,
        }
    }
}
