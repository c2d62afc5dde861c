//! A URL that is a password: whoever knows a webhook's URL can post to its channel.

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::header::{AUTHORIZATION, USER_AGENT};
use http::{Method, Uri, request};
use percent_encoding::percent_decode_str;
use serde::{Deserialize, Serialize};
use url::{Host, Position, Url};

const BYTES_MAX: usize = 2_048;

/// An HTTP or HTTPS URL that neither `Debug` nor an error shows. It is serialized as it is.
#[derive(Clone, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct SecretUrl(Url);

impl SecretUrl {
    /// Reads the URL in a text file. Blank lines, comment lines and quotes around the URL are ignored.
    ///
    /// # Errors
    /// A description of the content that the file needs. It never quotes the file.
    pub fn from_file(text: &str) -> Result<Self, &'static str> {
        let mut lines = text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
        let line = lines.next().ok_or("it has no URL")?;
        if lines.next().is_some() {
            return Err("it must have one URL, on one line");
        }
        Self::try_from(line.trim_matches(['"', '\'']).to_owned())
    }

    /// Whether requests cross a network without TLS.
    pub fn is_unencrypted(&self) -> bool {
        let is_loopback = match self.0.host() {
            Some(Host::Ipv4(address)) => address.is_loopback(),
            Some(Host::Ipv6(address)) => address.is_loopback(),
            Some(Host::Domain(name)) => name == "localhost",
            None => false,
        };
        self.0.scheme() == "http" && !is_loopback
    }

    /// Begins a request. A user and password in the URL become Basic authentication.
    pub fn request(&self, method: Method) -> request::Builder {
        let builder = request::Builder::new().method(method).uri(self.without_credentials());
        let builder = builder.header(USER_AGENT, "barque");
        if self.0.username().is_empty() && self.0.password().is_none() {
            return builder;
        }
        let encoded = format!("{}:{}", self.0.username(), self.0.password().unwrap_or_default());
        let credentials: Vec<u8> = percent_decode_str(&encoded).collect();
        builder.header(AUTHORIZATION, format!("Basic {}", STANDARD.encode(credentials)))
    }

    /// Removes the host from the error of a connection, because some services have their secret in the host name.
    pub fn redact(&self, error: &str) -> String {
        let host = self.0.host_str().unwrap_or_default().trim_matches(['[', ']']);
        let is_part_of_host = |letter: char| letter.is_ascii_alphanumeric() || matches!(letter, '.' | '-');
        let mut redacted = String::new();
        let mut copied_until = 0;
        for (start, _) in error.match_indices(host) {
            let end = start + host.len();
            // A short host name, such as `n`, also occurs inside words.
            let continues = error[end..].starts_with(|letter: char| letter.is_ascii_alphanumeric());
            if !continues && !error[..start].ends_with(is_part_of_host) {
                redacted += &error[copied_until..start];
                redacted += "HOST";
                copied_until = end;
            }
        }
        redacted + &error[copied_until..]
    }

    fn without_credentials(&self) -> String {
        format!("{}://{}", self.0.scheme(), &self.0[Position::BeforeHost..Position::AfterQuery])
    }
}

impl TryFrom<String> for SecretUrl {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let lower_case = text.to_ascii_lowercase();
        if !lower_case.starts_with("https://") && !lower_case.starts_with("http://") {
            return Err("the URL must begin with https:// or http://");
        }
        if text.contains(char::is_whitespace) {
            return Err("the URL must not contain spaces");
        }
        let url = Self(Url::parse(&text).map_err(|_| "the URL has an invalid host or port")?);
        if url.0.as_str().len() > BYTES_MAX {
            return Err("the URL is longer than 2,048 bytes");
        }
        url.without_credentials().parse::<Uri>().map_err(|_| "the URL has an invalid character")?;
        Ok(url)
    }
}

impl From<SecretUrl> for String {
    fn from(url: SecretUrl) -> Self {
        url.0.into()
    }
}

impl fmt::Debug for SecretUrl {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("(hidden)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_may_have_comments_quotes_and_any_line_ending() {
        for text in ["https://a.test/x?y=1", " https://a.test/x?y=1\r\n\r\n", "# ops\n\"HTTPS://A.test/x?y=1\" \n"] {
            assert_eq!(String::from(SecretUrl::from_file(text).unwrap()), "https://a.test/x?y=1", "{text:?}");
        }
    }

    #[test]
    fn invalid_file_is_refused_with_the_reason() {
        let too_long = format!("https://a.test/{}", "x".repeat(BYTES_MAX));
        for (text, words) in [
            ("\n# nothing\n", "no URL"),
            ("https://a.test/x\nhttps://b.test/y", "one URL"),
            ("a.test/topic", "must begin with"),
            ("URL=https://a.test/x", "must begin with"),
            ("file:///x", "must begin with"),
            ("https://a.test/x y", "spaces"),
            ("https://a.test:port/x", "host or port"),
            (too_long.as_str(), "longer"),
        ] {
            let error = SecretUrl::from_file(text).unwrap_err();
            assert!(error.contains(words), "{text}: {error}");
        }
    }

    #[test]
    fn credentials_move_from_the_url_to_a_header() {
        let url = SecretUrl::from_file("https://ann:p%40ss@a.test:8443/x?y=1#z").unwrap();
        let request = url.request(Method::POST).body(()).unwrap();
        assert_eq!(request.uri(), "https://a.test:8443/x?y=1");
        assert_eq!(request.headers()[AUTHORIZATION], format!("Basic {}", STANDARD.encode("ann:p@ss")).as_str());
        assert_eq!(format!("{url:?}"), "(hidden)");
    }

    #[test]
    fn host_is_removed_from_errors_but_not_from_words() {
        let url = SecretUrl::from_file("http://n/x").unwrap();
        assert_eq!(url.redact("no connection to n:80 (\"n\")"), "no connection to HOST:80 (\"HOST\")");
    }
}
