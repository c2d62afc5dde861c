//! Kubernetes' functions of lists, and sets.

use std::cmp::Ordering;

use super::answer::{Answer, made};
use super::operators::{self, contains};
use crate::cost::Meter;
use crate::equality::{compare, equal};
use crate::error::Error;
use crate::value::{List, Value};

/// The work of reading one item, in bytes.
const ITEM_WORK: u64 = 16;
/// The work of one element of a new list, in bytes.
const ELEMENT_WORK: u64 = 48;

pub(super) fn call<'a>(function: &str, args: &[Value<'a>], meter: &mut Meter) -> Answer<'a> {
    if let ("isSorted" | "min" | "max", [Value::List(list)]) = (function, args)
        && let Err(error) = meter.work(list.len() as u64 * ITEM_WORK)
    {
        return Some(Err(error));
    }
    let result = match (function, args) {
        ("isSorted", [Value::List(list)]) => is_sorted(list),
        ("sum", [Value::List(list)]) => sum(list, meter),
        ("min", [Value::List(list)]) => extreme(list, "min", Ordering::Less),
        ("max", [Value::List(list)]) => extreme(list, "max", Ordering::Greater),
        ("indexOf", [Value::List(list), item]) => place(list, item, false, meter),
        ("lastIndexOf", [Value::List(list), item]) => place(list, item, true, meter),
        ("slice", [Value::List(list), Value::Int(start), Value::Int(end)]) => slice(list, *start, *end, meter),
        ("reverse", [Value::List(list)]) => copied(list, meter).map(|mut items| {
            items.reverse();
            made(items)
        }),
        ("sort", [Value::List(list)]) => {
            copied(list, meter).and_then(|items| sorted(items.into_iter().map(|item| (item.clone(), item)).collect()))
        }
        ("distinct", [Value::List(list)]) => distinct(list, meter),
        ("flatten", [Value::List(list)]) => flatten(list, 1, meter),
        ("flatten", [Value::List(_), Value::Int(..0)]) => Err("level must be non-negative".into()),
        ("flatten", [Value::List(list), Value::Int(depth)]) => flatten(list, *depth, meter),
        ("lists.range", [Value::Int(end)]) => {
            let size = u64::try_from(*end).unwrap_or(0);
            meter.work(size.saturating_mul(ELEMENT_WORK)).map(|()| made((0..*end).map(Value::Int).collect()))
        }
        ("sets.contains", [Value::List(one), Value::List(two)]) => covers(one, two, meter).map(Value::Bool),
        ("sets.equivalent", [Value::List(one), Value::List(two)]) => {
            covers(one, two, meter).and_then(|covers_two| Ok(Value::Bool(covers_two && covers(two, one, meter)?)))
        }
        ("sets.intersects", [Value::List(one), Value::List(two)]) => intersects(one, two, meter).map(Value::Bool),
        _ => return None,
    };
    Some(result)
}

fn copied<'a>(list: &List<'a>, meter: &mut Meter) -> Result<Vec<Value<'a>>, Error> {
    meter.work(list.len() as u64 * ELEMENT_WORK)?;
    Ok(list.iter().collect::<Result<_, _>>()?)
}

fn slice<'a>(list: &List<'a>, start: i64, end: i64, meter: &mut Meter) -> Result<Value<'a>, Error> {
    let fault = |reason: String| Err(format!("cannot slice({start}, {end}), {reason}").into());
    let (Ok(from), Ok(to)) = (usize::try_from(start), usize::try_from(end)) else {
        return fault("negative indexes not supported".into());
    };
    if from > to {
        return fault("start index must be less than or equal to end index".into());
    }
    if to > list.len() {
        return fault(format!("list is length {}", list.len()));
    }
    meter.work((to - from) as u64 * ELEMENT_WORK)?;
    let items: Result<Vec<_>, _> = (from..to).filter_map(|index| list.get(index)).collect();
    Ok(made(items?))
}

/// The list in which each item stands once, where it stood first.
fn distinct<'a>(list: &List<'a>, meter: &mut Meter) -> Result<Value<'a>, Error> {
    let mut found: Vec<Value<'a>> = Vec::new();
    'items: for item in copied(list, meter)? {
        for other in &found {
            if equal(&item, other, meter)? {
                continue 'items;
            }
        }
        found.push(item);
    }
    Ok(made(found))
}

/// The list with the items of the lists in it, `depth` levels down.
fn flatten<'a>(list: &List<'a>, depth: i64, meter: &mut Meter) -> Result<Value<'a>, Error> {
    let mut items = copied(list, meter)?;
    for _ in 0..depth {
        if !items.iter().any(|item| matches!(item, Value::List(_))) {
            break;
        }
        let mut flat = Vec::new();
        for item in items {
            match item {
                Value::List(inner) => flat.extend(copied(&inner, meter)?),
                other => flat.push(other),
            }
        }
        items = flat;
    }
    Ok(made(items))
}

/// The second values of `items`, in the order of the first.
pub(crate) fn sorted<'a>(mut items: Vec<(Value<'a>, Value<'a>)>) -> Result<Value<'a>, Error> {
    if items.windows(2).any(|pair| pair[0].0.type_name() != pair[1].0.type_name()) {
        return Err("list elements must have the same type".into());
    }
    let mut fault: Option<String> = None;
    items.sort_by(|(one, _), (two, _)| match compare(one, two) {
        Ok(order) => order.unwrap_or(Ordering::Equal),
        Err(error) => {
            fault = Some(error);
            Ordering::Equal
        }
    });
    fault.map_or_else(
        || Ok(made(items.into_iter().map(|(_, item)| item).collect())),
        |message| Err(Error::Evaluation(message)),
    )
}

fn is_sorted<'a>(list: &List<'a>) -> Result<Value<'a>, Error> {
    let mut before: Option<Value<'a>> = None;
    for item in list.iter() {
        let item = item?;
        if let Some(before) = &before
            && compare(before, &item)?.is_none_or(|order| order == Ordering::Greater)
        {
            return Ok(Value::Bool(false));
        }
        before = Some(item);
    }
    Ok(Value::Bool(true))
}

fn sum<'a>(list: &List<'a>, meter: &mut Meter) -> Result<Value<'a>, Error> {
    let mut total: Option<Value<'a>> = None;
    for item in list.iter() {
        let item = item?;
        total = Some(match total {
            None => item,
            Some(before) => operators::call("_+_", &[before, item], meter).unwrap_or(Err("no such overload".into()))?,
        });
    }
    // The value of an empty list does not show the type of its items; upstream declares one sum per type.
    Ok(total.unwrap_or_else(|| match list.ty().map(|ty| &ty.item.ty) {
        Some(crate::types::Type::Double) => Value::Double(0.0),
        Some(crate::types::Type::Uint) => Value::Uint(0),
        Some(crate::types::Type::Duration) => Value::Duration(jiff::SignedDuration::ZERO),
        _ => Value::Int(0),
    }))
}

fn extreme<'a>(list: &List<'a>, name: &str, wanted: Ordering) -> Result<Value<'a>, Error> {
    let mut best: Option<Value<'a>> = None;
    for item in list.iter() {
        let item = item?;
        best = Some(match best {
            Some(best) if compare(&item, &best)? != Some(wanted) => best,
            _ => item,
        });
    }
    best.ok_or_else(|| format!("{name} called on empty list").into())
}

fn place<'a>(list: &List<'a>, item: &Value<'a>, last: bool, meter: &mut Meter) -> Result<Value<'a>, Error> {
    let mut found = -1;
    for (place, other) in (0_i64..).zip(list.iter()) {
        if equal(&other?, item, meter)? {
            found = place;
            if !last {
                break;
            }
        }
    }
    Ok(Value::Int(found))
}

/// Whether every item of `two` is in `one`.
fn covers(one: &List<'_>, two: &List<'_>, meter: &mut Meter) -> Result<bool, Error> {
    for item in two.iter() {
        if !contains(one, &item?, meter)? {
            return Ok(false);
        }
    }
    Ok(true)
}

fn intersects(one: &List<'_>, two: &List<'_>, meter: &mut Meter) -> Result<bool, Error> {
    for item in two.iter() {
        if contains(one, &item?, meter)? {
            return Ok(true);
        }
    }
    Ok(false)
}
