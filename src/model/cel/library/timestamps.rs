//! Parts of timestamps and durations, as `getHours`.

use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};

use super::answer::Answer;
use crate::error::Error;
use crate::time::zone;
use crate::value::Value;

pub(super) fn call<'a>(function: &str, args: &[Value<'a>]) -> Answer<'a> {
    match args {
        [Value::Timestamp(at)] => timestamp_part(function, *at, &TimeZone::UTC),
        [Value::Timestamp(at), Value::String(name)] if function.starts_with("get") => match zone(name) {
            Ok(zone) => timestamp_part(function, *at, &zone),
            Err(message) => Some(Err(message.into())),
        },
        [Value::Duration(length)] => duration_part(function, *length),
        _ => None,
    }
}

fn timestamp_part<'a>(function: &str, at: Timestamp, zone: &TimeZone) -> Answer<'a> {
    let at = at.to_zoned(zone.clone());
    Some(Ok(Value::Int(match function {
        "getFullYear" => at.year().into(),
        "getMonth" => i64::from(at.month()) - 1,
        "getDayOfYear" => i64::from(at.day_of_year()) - 1,
        "getDayOfMonth" => i64::from(at.day()) - 1,
        "getDate" => at.day().into(),
        "getDayOfWeek" => at.weekday().to_sunday_zero_offset().into(),
        "getHours" => at.hour().into(),
        "getMinutes" => at.minute().into(),
        "getSeconds" => at.second().into(),
        "getMilliseconds" => at.millisecond().into(),
        _ => return None,
    })))
}

fn duration_part<'a>(function: &str, length: SignedDuration) -> Answer<'a> {
    let whole = |number: i128| i64::try_from(number).map(Value::Int).map_err(|_| Error::from("integer overflow"));
    Some(match function {
        "getHours" => whole(i128::from(length.as_hours())),
        "getMinutes" => whole(i128::from(length.as_mins())),
        "getSeconds" => whole(i128::from(length.as_secs())),
        "getMilliseconds" => whole(length.as_millis()),
        _ => return None,
    })
}
