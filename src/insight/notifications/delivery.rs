//! Sends one message or heartbeat, and explains a failure.
//!
//! A failure is shown to every user of `barque status`. So it has no part of the URL, and nothing of the response but its
//! status: many servers repeat the path in their error pages.

use bytes::Bytes;
use http::header::{CONTENT_TYPE, RETRY_AFTER};
use http::{Method, Response, request};
use jiff::fmt::rfc2822::DateTimeParser;
use jiff::{SignedDuration, Timestamp};
use notification_model::{Channel, Format, SecretUrl};

use crate::Environment;
use crate::format::Message;
use crate::schedule::Failure;

/// ntfy's header for a message's priority, and its value for a long vibration.
const NTFY_PRIORITY: (&str, &str) = ("x-priority", "4");

pub async fn send_message(
    environment: &dyn Environment,
    channel: &Channel,
    message: &Message<'_>,
) -> Result<(), Failure> {
    let body = message.body(channel.format);
    let mut request = channel.url.request(Method::POST).header(CONTENT_TYPE, body.content_type);
    if channel.format == Format::Text && message.is_urgent() {
        request = request.header(NTFY_PRIORITY.0, NTFY_PRIORITY.1);
    }
    send(environment, &channel.url, request, body.text.into()).await
}

pub async fn send_heartbeat(environment: &dyn Environment, url: &SecretUrl) -> Result<(), Failure> {
    send(environment, url, url.request(Method::GET), Bytes::new()).await
}

async fn send(
    environment: &dyn Environment,
    url: &SecretUrl,
    request: request::Builder,
    body: Bytes,
) -> Result<(), Failure> {
    let failed = |reason: String| Failure { reason, retry_after: None };
    let has_body = !body.is_empty();
    let request = request.body(body).map_err(|_| failed("the URL is invalid".to_owned()))?;
    let response = environment.send(request).await.map_err(|error| failed(url.redact(&error)))?;
    let status = response.status();
    if status.is_success() {
        return Ok(());
    }
    let hint = match status.as_u16() {
        300..=399 => "; redirects are not followed, so use the final URL",
        400 | 415 | 422 if has_body => "; check the format, and that a URL of Discord ends with /slack",
        401 | 403 | 404 | 410 => "; the URL is wrong or was revoked",
        _ => "",
    };
    let reason = format!("the receiver answered {status}{hint}");
    Err(Failure { reason, retry_after: retry_after(&response, environment.now()) })
}

/// The pause that a response asks for, in seconds or as a date.
fn retry_after(response: &Response<Bytes>, now: Timestamp) -> Option<SignedDuration> {
    let value = response.headers().get(RETRY_AFTER)?.to_str().ok()?.trim();
    if let Ok(seconds) = value.parse::<f64>() {
        return SignedDuration::try_from_secs_f64(seconds).ok();
    }
    let date = DateTimeParser::new().parse_timestamp(value).ok()?;
    Some(date.duration_since(now))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_is_read_as_seconds_or_as_a_date() {
        let now = "2030-06-01T12:00:00Z".parse().unwrap();
        for (value, expected) in [
            ("120", Some(120)),
            ("2.0", Some(2)),
            ("Sat, 01 Jun 2030 12:05:00 GMT", Some(300)),
            ("soon", None),
            ("NaN", None),
        ] {
            let response = Response::builder().header(RETRY_AFTER, value).body(Bytes::new()).unwrap();
            assert_eq!(retry_after(&response, now), expected.map(SignedDuration::from_secs), "{value}");
        }
    }
}
