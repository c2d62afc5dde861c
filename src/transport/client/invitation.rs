//! The token of `barque join`: a [`JoinToken`] followed by its expiry, the masters' addresses and a checksum.
//!
//! The text is `barque.ROLE.ID.SECRET.HASH.PAYLOAD.CHECKSUM`. Only the first five parts are sent to masters, so the
//! cluster's record decides about expiry, and masters of older releases accept the token.

use std::str::FromStr;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use identity::Error::TokenMalformed;
use identity::JoinToken;
use jiff::Timestamp;

use crate::Address;

/// The parts of a plain token, as `barque token create` prints it.
const PLAIN_PARTS: usize = 5;

/// A join token with what a new machine needs to find its cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Invitation {
    /// The token that masters check.
    pub token: JoinToken,
    /// When it expires; unknown for a plain token.
    pub expires: Option<Timestamp>,
    /// API addresses of the masters; empty for a plain token.
    pub masters: Vec<Address>,
}

impl Invitation {
    /// The full text, with the secret: one word that needs no quoting.
    pub fn expose(&self) -> String {
        let Some(expires) = self.expires else { return self.token.expose() };
        let fields = [expires.as_second().to_string()].into_iter().chain(self.masters.iter().map(Address::authority));
        let payload = URL_SAFE_NO_PAD.encode(fields.collect::<Vec<_>>().join(","));
        let body = format!("{}.{payload}", self.token.expose());
        format!("{body}.{}", checksum(&body))
    }

    fn decode(text: &str) -> Option<Self> {
        let (body, _) = text.rsplit_once('.').filter(|(body, sum)| checksum(body) == *sum)?;
        let (token, payload) = body.rsplit_once('.')?;
        let payload = String::from_utf8(URL_SAFE_NO_PAD.decode(payload).ok()?).ok()?;
        let mut fields = payload.split(',');
        let expires = Timestamp::from_second(fields.next()?.parse().ok()?).ok()?;
        let masters = fields.map(|address| address.parse().ok()).collect::<Option<_>>()?;
        Some(Self { token: token.parse().ok()?, expires: Some(expires), masters })
    }
}

impl FromStr for Invitation {
    type Err = identity::Error;

    /// Ignores what terminals, editors and mail add: line breaks, spaces, a byte order mark, and the command itself.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text: String =
            text.chars().filter(|c| !c.is_whitespace() && !matches!(c, '\u{feff}' | '\u{200b}')).collect();
        let text = text.strip_prefix("barquejoin").unwrap_or(&text);
        if text.is_empty() {
            return Err(TokenMalformed("it is empty"));
        }
        let damaged = || TokenMalformed("it is incomplete or altered: copy all of it, also what follows a line break");
        if text.split('.').count() > PLAIN_PARTS {
            return Self::decode(text).ok_or_else(damaged);
        }
        let token = text.parse().map_err(|error| if text.starts_with("barque.") { damaged() } else { error })?;
        Ok(Self { token, expires: None, masters: Vec::new() })
    }
}

fn checksum(text: &str) -> String {
    format!("{:08x}", crc32fast::hash(text.as_bytes()))
}

#[cfg(test)]
mod tests {
    use identity::JoinRole;

    use super::*;

    fn sample() -> Invitation {
        Invitation {
            token: JoinToken::new(JoinRole::Master, "0".repeat(64)),
            expires: Some(Timestamp::from_second(1_800_000_000).unwrap()),
            masters: ["10.0.0.1:6443", "[fd00::1]:7000", "m.example.org"].map(|it| it.parse().unwrap()).to_vec(),
        }
    }

    #[test]
    fn pasted_tokens_parse_like_clean_ones() {
        let invitation = sample();
        let text = invitation.expose();
        assert!(text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'.'), "{text}");
        let (head, tail) = text.split_at(80);
        for pasted in [
            text.clone(),
            format!("\u{feff}{text}\r\n"),
            format!("{head}\n    {tail}"),
            format!("  barque join {text}\n"),
        ] {
            assert_eq!(pasted.parse::<Invitation>().unwrap(), invitation, "{pasted}");
        }
    }

    #[test]
    fn truncated_or_altered_join_token_is_detected() {
        let invitation = sample();
        let (text, plain) = (invitation.expose(), invitation.token.expose());
        for position in 0..text.len() {
            match text[..position].parse::<Invitation>() {
                // `barque join` refuses it for lack of addresses.
                Ok(cut) => assert_eq!((cut.expose(), cut.masters.len()), (plain.clone(), 0)),
                Err(error) => assert!(position < 7 || error.to_string().contains("incomplete"), "{position}: {error}"),
            }
            let other = if &text[position..=position] == "1" { "2" } else { "1" };
            let changed = format!("{}{other}{}", &text[..position], &text[position + 1..]);
            assert!(changed.parse::<Invitation>().is_err(), "{changed}");
        }
    }
}
