//! Scalars of YAML as JSON: YAML 1.1, as kubectl and the API have always read it, where `0644` is an
//! octal number and `yes` is true.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Number, Value};

/// A word that was read.
#[derive(Debug, Clone, PartialEq)]
pub enum Word {
    /// `null`, `~`, or nothing.
    Null,
    /// `true`, `yes`, `on`, `y` and their opposites.
    Bool(bool),
    /// A whole number.
    Integer(Number),
    /// Any other number.
    Float(f64),
    /// Anything else, and what is quoted.
    Text(String),
    /// What an alias stands for when it is no single word.
    Other,
}

/// Reads a word; `plain` when it is not quoted, `tag` the name of its tag, empty for one that YAML does not define.
///
/// # Errors
/// A word that is not what its tag says.
pub fn read(text: &str, plain: bool, tag: Option<&str>) -> Result<Word, String> {
    let misfit = |tag: &str| format!("invalid value for tag !!{tag}");
    match tag {
        None if plain => Ok(resolve(text)),
        Some("binary") => {
            let bytes = text.split_ascii_whitespace().collect::<String>();
            let bytes = STANDARD.decode(bytes).map_err(|_| misfit("binary"))?;
            Ok(Word::Text(String::from_utf8_lossy(&bytes).into_owned()))
        }
        Some(tag @ ("null" | "bool" | "int" | "float")) => match (tag, resolve(text)) {
            ("null", word @ Word::Null) | ("bool", word @ Word::Bool(_)) => Ok(word),
            ("int", word @ Word::Integer(_)) | ("float", word @ (Word::Float(_) | Word::Integer(_))) => Ok(word),
            _ => Err(misfit(tag)),
        },
        _ => Ok(Word::Text(text.to_owned())),
    }
}

fn resolve(text: &str) -> Word {
    match text {
        "" | "~" | "null" | "Null" | "NULL" => return Word::Null,
        "y" | "Y" | "yes" | "Yes" | "YES" | "true" | "True" | "TRUE" | "on" | "On" | "ON" => return Word::Bool(true),
        "n" | "N" | "no" | "No" | "NO" | "false" | "False" | "FALSE" | "off" | "Off" | "OFF" => {
            return Word::Bool(false);
        }
        ".nan" | ".NaN" | ".NAN" => return Word::Float(f64::NAN),
        ".inf" | ".Inf" | ".INF" | "+.inf" | "+.Inf" | "+.INF" => return Word::Float(f64::INFINITY),
        "-.inf" | "-.Inf" | "-.INF" => return Word::Float(f64::NEG_INFINITY),
        _ => {}
    }
    let number = match text.as_bytes().first() {
        Some(b'0'..=b'9' | b'+' | b'-') => {
            let bare = text.replace('_', "");
            integer(&bare).map(Word::Integer).or_else(|| float(&bare))
        }
        Some(b'.') => float(text),
        _ => None,
    };
    number.unwrap_or_else(|| Word::Text(text.to_owned()))
}

/// A whole number of 64 bits: decimal, or with the prefix of another base; a leading zero alone is octal's.
fn integer(text: &str) -> Option<Number> {
    let digits = unsigned(text);
    let prefixed = |prefixes: [&str; 2]| prefixes.iter().find_map(|prefix| digits.strip_prefix(prefix));
    let (digits, radix) = if let Some(digits) = prefixed(["0x", "0X"]) {
        (digits, 16)
    } else if let Some(digits) = prefixed(["0o", "0O"]) {
        (digits, 8)
    } else if let Some(digits) = prefixed(["0b", "0B"]) {
        (digits, 2)
    } else if digits.len() > 1 && digits.starts_with('0') {
        (digits, 8)
    } else {
        (digits, 10)
    };
    // A second sign would be taken for one.
    if !digits.starts_with(|first: char| first.is_ascii_alphanumeric()) {
        return None;
    }
    let size = u64::from_str_radix(digits, radix).ok()?;
    if text.starts_with('-') {
        return i64::try_from(-i128::from(size)).ok().map(Number::from);
    }
    // Beyond 63 bits no sign may stand before it.
    (i64::try_from(size).is_ok() || !text.starts_with('+')).then(|| size.into())
}

fn unsigned(text: &str) -> &str {
    text.strip_prefix(['+', '-']).unwrap_or(text)
}

fn float(text: &str) -> Option<Word> {
    let digits = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
    let bare = unsigned(text);
    let (mantissa, exponent) =
        bare.split_once(['e', 'E']).map_or((bare, None), |(before, after)| (before, Some(after)));
    let (whole, part) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let sound = exponent.map(unsigned).is_none_or(|exponent| !exponent.is_empty() && digits(exponent));
    if !(sound && digits(whole) && digits(part)) || whole.is_empty() && part.is_empty() {
        return None;
    }
    text.parse().ok().filter(|number: &f64| number.is_finite()).map(Word::Float)
}

impl Word {
    /// The word as a JSON value.
    ///
    /// # Errors
    /// What JSON has no number for.
    pub fn value(self) -> Result<Value, String> {
        Ok(match self {
            Self::Null | Self::Other => Value::Null,
            Self::Bool(truth) => truth.into(),
            Self::Integer(number) => number.into(),
            Self::Text(text) => text.into(),
            Self::Float(number) if !number.is_finite() => {
                return Err("infinity and NaN cannot be represented in JSON".into());
            }
            // A fraction of nothing is none: 3.0 is sent as 3.
            Self::Float(number) if number.fract() == 0.0 && number.abs() < 1e18 => (number as i64).into(),
            Self::Float(number) => Number::from_f64(number).into(),
        })
    }

    /// The word as the key of a map; `None` when it cannot be one.
    pub fn key(self) -> Option<String> {
        Some(match self {
            Self::Null | Self::Other => return None,
            Self::Bool(truth) => truth.to_string(),
            Self::Integer(number) => number.to_string(),
            Self::Text(text) => text,
            Self::Float(number) => float_key(number as f32),
        })
    }
}

impl From<Value> for Word {
    fn from(value: Value) -> Self {
        match value {
            Value::Null => Self::Null,
            Value::Bool(truth) => Self::Bool(truth),
            Value::Number(number) if number.is_f64() => Self::Float(number.as_f64().unwrap_or_default()),
            Value::Number(number) => Self::Integer(number),
            Value::String(text) => Self::Text(text),
            Value::Array(_) | Value::Object(_) => Self::Other,
        }
    }
}

/// A number as upstream writes it into a key: in 32 bits, with an exponent below 1e-4 and from a million on.
fn float_key(number: f32) -> String {
    if number.is_nan() {
        return ".nan".into();
    }
    if number.is_infinite() {
        return if number > 0.0 { ".inf".into() } else { "-.inf".into() };
    }
    let scientific = format!("{number:e}");
    let (digits, exponent) = scientific.split_once('e').unwrap_or((&scientific, "0"));
    let exponent: i32 = exponent.parse().unwrap_or_default();
    if (-4..6).contains(&exponent) {
        return number.to_string();
    }
    let sign = if exponent < 0 { '-' } else { '+' };
    format!("{digits}e{sign}{:02}", exponent.abs())
}
