//! Named formats of text (`format.dns1123Label()`). Names are checked by the rules of API validation, as upstream.

use jiff::civil::Date;
use objects::validation::names::{dns_1035_label, dns_label, dns_subdomain, label_key, label_value};

use super::answer::{Answer, made};
use crate::time;
use crate::value::Value;

/// The formats by name.
const FORMATS: [&str; 13] = [
    "dns1123Label",
    "dns1123Subdomain",
    "dns1035Label",
    "dns1123LabelPrefix",
    "dns1123SubdomainPrefix",
    "dns1035LabelPrefix",
    "qualifiedName",
    "labelValue",
    "uri",
    "uuid",
    "byte",
    "date",
    "datetime",
];

pub(super) fn call<'a>(function: &str, args: &[Value<'a>]) -> Answer<'a> {
    Some(Ok(match (function, args) {
        ("format.named", [Value::String(name)]) => {
            let found = FORMATS.into_iter().find(|known| *known == &**name);
            found.map_or(Value::Optional(None), |name| Value::some(Value::Format(name)))
        }
        ("validate", [Value::Format(name), Value::String(text)]) => {
            let faults = faults(name, text);
            if faults.is_empty() {
                Value::Optional(None)
            } else {
                Value::some(made(faults.into_iter().map(Value::from).collect()))
            }
        }
        (function, []) => {
            let name = function.strip_prefix("format.")?;
            Value::Format(FORMATS.into_iter().find(|known| *known == name)?)
        }
        _ => return None,
    }))
}

fn faults(name: &str, text: &str) -> Vec<String> {
    // A prefix may end with a dash: something follows.
    let (name, text) = match name.strip_suffix("Prefix") {
        Some(name) => (name, text.strip_suffix('-').map_or_else(|| text.to_owned(), |bare| format!("{bare}a"))),
        None => (name, text.to_owned()),
    };
    let text = text.as_str();
    let unless = |is_valid: bool, message: &str| if is_valid { Vec::new() } else { vec![message.to_owned()] };
    match name {
        "dns1123Label" => dns_label(text),
        "dns1035Label" => dns_1035_label(text),
        "dns1123Subdomain" => dns_subdomain(text),
        "labelValue" => label_value(text),
        "qualifiedName" => label_key(text),
        "uri" => unless(is_uri(text), "invalid URI"),
        "uuid" => unless(is_uuid(text), "does not match the UUID format"),
        "byte" => {
            use base64::Engine as _;
            unless(base64::engine::general_purpose::STANDARD.decode(text).is_ok(), "invalid base64")
        }
        "date" => unless(text.len() == 10 && text.parse::<Date>().is_ok(), "invalid date"),
        "datetime" => unless(time::parse_timestamp(text).is_ok(), "invalid datetime"),
        _ => Vec::new(),
    }
}

fn is_uri(text: &str) -> bool {
    matches!(super::urls::call("isURL", &[Value::from(text.to_owned())]), Some(Ok(Value::Bool(true))))
}

fn is_uuid(text: &str) -> bool {
    let lengths: Vec<usize> = text.split('-').map(str::len).collect();
    let hex = |text: &str| text.bytes().all(|byte| byte.is_ascii_hexdigit());
    lengths == [8, 4, 4, 4, 12] && text.split('-').all(hex)
}
