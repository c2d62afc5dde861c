//! Query strings of URLs. A parameter may occur several times, as `command=sh&command=-c`.

use std::str::FromStr;

/// The parameters of a query, decoded, in their order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Query(Vec<(String, String)>);

impl Query {
    /// Parses the part of a URL behind the question mark. Malformed escapes stay as they are: callers that refuse them
    /// use [`percent::decode`](crate::percent::decode) first.
    pub fn parse(text: &str) -> Self {
        Self(form_urlencoded::parse(text.as_bytes()).into_owned().collect())
    }

    /// The first value of a parameter; an empty one counts as absent.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.0.iter().find(|(name, _)| name == key).map(|(_, value)| value.as_str()).filter(|value| !value.is_empty())
    }

    /// All values of a parameter, empty ones included.
    pub fn all<'a>(&'a self, key: &'a str) -> impl Iterator<Item = &'a str> {
        self.0.iter().filter(move |(name, _)| name == key).map(|(_, value)| value.as_str())
    }

    /// All parameters.
    pub fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(key, value)| (key.as_str(), value.as_str()))
    }

    /// A flag; `None` when the parameter is absent. One without a value is on, as `?follow`.
    ///
    /// # Errors
    /// Names the parameter when its value is none of Go's words for true and false.
    pub fn flag(&self, key: &str) -> Result<Option<bool>, String> {
        match self.all(key).next() {
            None => Ok(None),
            Some("" | "1" | "t" | "T" | "true" | "TRUE" | "True") => Ok(Some(true)),
            Some("0" | "f" | "F" | "false" | "FALSE" | "False") => Ok(Some(false)),
            Some(other) => Err(format!("query parameter {key}={other:?} is not a boolean")),
        }
    }

    /// A whole number; `None` when the parameter is absent.
    ///
    /// # Errors
    /// Names the parameter when its value is none, or does not fit into a `T`.
    pub fn number<T: FromStr>(&self, key: &str) -> Result<Option<T>, String> {
        self.get(key)
            .map(|text| text.parse().map_err(|_| format!("query parameter {key}={text:?} is not an integer")))
            .transpose()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn query_is_percent_decoded_and_keeps_repeated_and_empty_parameters() {
        let query = Query::parse("command=sh&command=-c&&command=echo+%22a%26b%22%zz&tail=7&empty=&bare&a%3Db=c=d");
        assert_eq!(query.all("command").collect::<Vec<_>>(), ["sh", "-c", "echo \"a&b\"%zz"]);
        assert_eq!((query.get("command"), query.get("a=b")), (Some("sh"), Some("c=d")));
        assert!(["empty", "bare"].iter().all(|key| query.get(key).is_none() && query.all(key).eq([""])));
        assert_eq!(query.pairs().count(), 7);
        assert_eq!(Query::parse(""), Query::default());
    }

    #[test]
    fn numeric_parameters_must_be_integers_in_range() {
        let query = Query::parse("tail=7&less=-1&word=x&empty=");
        assert_eq!(query.number::<u64>("tail"), Ok(Some(7)));
        assert_eq!(query.number::<i64>("less"), Ok(Some(-1)));
        assert_eq!((query.number::<u64>("empty"), query.number::<u64>("absent")), (Ok(None), Ok(None)));
        for (key, shown) in [("less", "less=\"-1\""), ("word", "word=\"x\"")] {
            let refusal = query.number::<u64>(key).unwrap_err();
            assert!(refusal.contains(shown), "{refusal}");
        }
    }
}
