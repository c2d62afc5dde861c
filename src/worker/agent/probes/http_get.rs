//! HTTP probes and hooks: a GET request that follows redirects.

use super::target::{CheckError, Target, error_text, port_number};
use crate::limits::{PROBE_BYTES_MAX, PROBE_REDIRECTS_MAX};
use bytes::Bytes;
use http_body_util::{BodyExt, Empty};
use hyper_util::rt::TokioIo;
use identity::handshake::HANDSHAKE_DEADLINE;
use k8s_openapi::api::core::v1::{HTTPGetAction, HTTPHeader};
use pods::view;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use url::{Position, Url};

/// The `User-Agent` header of hooks.
const HOOK_USER_AGENT: &str = "kube-lifecycle/1.37";

/// A server's response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct HttpResponse {
    pub status: u16,
    /// The target of a redirect.
    location: Option<String>,
    pub body: String,
}

/// Sends the request of a hook. As upstream, any response is a success, and a server that does not speak HTTPS is asked
/// again over HTTP, without credentials.
pub(crate) async fn http_hook(target: &Target, action: &HTTPGetAction) -> Result<(), String> {
    let error = match http_get(target, action, HOOK_USER_AGENT).await {
        Ok(_) => return Ok(()),
        Err(error) => error.to_string(),
    };
    if !error.contains(identity::handshake::NOT_TLS) {
        return Err(error);
    }
    let mut plain = HTTPGetAction { scheme: None, ..action.clone() };
    if let Some(headers) = &mut plain.http_headers {
        headers.retain(|header| !header.name.eq_ignore_ascii_case("authorization"));
    }
    http_get(target, &plain, HOOK_USER_AGENT).await.map_err(|_| error)?;
    let message = "the HTTPS lifecycle hook got an HTTP response, and was retried over HTTP".to_owned();
    let (pod, container) = (view::pod_ref(&target.pod), Some(target.container.name.as_str()));
    target.context.record_event(&pod, container, true, "LifecycleHTTPFallback", message);
    Ok(())
}

/// Sends the request and follows redirects to the same host. A redirect to another host is the result, as upstream:
/// that host says nothing about this container.
pub(super) async fn http_get(
    target: &Target,
    action: &HTTPGetAction,
    user_agent: &str,
) -> Result<HttpResponse, CheckError> {
    let host = action.host.as_deref().filter(|host| !host.is_empty());
    let scheme = action.scheme.as_deref().unwrap_or_default().to_ascii_lowercase();
    let scheme = if scheme == "https" { scheme } else { "http".to_owned() };
    let port = port_number(&target.container, &action.port)?;
    let path = action.path.as_deref().unwrap_or_default();
    let path = path.strip_prefix('/').unwrap_or(path);
    let shown_host = host.map_or_else(|| target.address(), |host| Ok(host.to_owned()))?;
    let shown_host = if shown_host.contains(':') { format!("[{shown_host}]") } else { shown_host };
    let first = format!("{scheme}://{shown_host}:{port}/{path}");
    let mut url = Url::parse(&first).map_err(|error| format!("{first}: {error}"))?;
    let headers = action.http_headers.as_deref().unwrap_or_default();
    let host_header = headers.iter().find(|header| header.name.eq_ignore_ascii_case("host"));
    let mut host_header = host_header.map(|header| header.value.clone()).filter(|value| !value.is_empty());
    for _ in 0..PROBE_REDIRECTS_MAX {
        let port = url.port_or_known_default().unwrap_or(port);
        let Some(stream) = target.connect(host, port).await? else {
            return Ok(HttpResponse { status: 200, location: None, body: String::new() });
        };
        let host_value =
            host_header.clone().unwrap_or_else(|| format!("{}:{port}", url.host_str().unwrap_or_default()));
        let mut request =
            http::Request::get(&url[Position::BeforePath..Position::AfterQuery]).header("Host", host_value);
        for (name, value) in request_headers(headers, user_agent) {
            request = request.header(name, value);
        }
        let request = request.body(Empty::new()).map_err(error_text)?;
        let response = if url.scheme() == "https" {
            // The certificate is not verified, as upstream.
            let tls = identity::tls::external_client(None, None).map_err(error_text)?;
            let name = url.host_str().unwrap_or_default().trim_matches(['[', ']']).to_owned();
            let name = ServerName::try_from(name).map_err(error_text)?;
            exchange(
                identity::handshake::connect(tls, name, stream, HANDSHAKE_DEADLINE).await.map_err(error_text)?,
                request,
            )
            .await?
        } else {
            exchange(stream, request).await?
        };
        let Some(next) = redirect(&url, &response) else { return Ok(response) };
        if response.location.is_some_and(|location| Url::parse(&location).is_ok()) {
            host_header = None;
        }
        url = next;
    }
    Err(format!("Get {first:?}: stopped after {PROBE_REDIRECTS_MAX} redirects").into())
}

/// The headers of a request except `Host`. The pod's own replace the defaults, and with an empty value remove them.
fn request_headers<'a>(own: &'a [HTTPHeader], user_agent: &'a str) -> Vec<(&'a str, &'a str)> {
    let defaults = [("User-Agent", user_agent), ("Accept", "*/*"), ("Connection", "close")];
    let is_default = |name: &str| defaults.iter().any(|(default, _)| name.eq_ignore_ascii_case(default));
    let kept = defaults.into_iter().filter(|(name, _)| !own.iter().any(|it| it.name.eq_ignore_ascii_case(name)));
    let omitted =
        |it: &HTTPHeader| it.name.eq_ignore_ascii_case("host") || (it.value.is_empty() && is_default(&it.name));
    kept.chain(own.iter().filter(|it| !omitted(it)).map(|it| (it.name.as_str(), it.value.as_str()))).collect()
}

/// The target of a redirect to the same host.
fn redirect(url: &Url, response: &HttpResponse) -> Option<Url> {
    let next = url.join(response.location.as_deref()?).ok()?;
    let is_http = matches!(next.scheme(), "http" | "https");
    (is_http && next.host_str() == url.host_str()).then_some(next)
}

async fn exchange<S>(stream: S, request: http::Request<Empty<Bytes>>) -> Result<HttpResponse, String>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    // Some small servers know headers only as Go writes them.
    let mut builder = hyper::client::conn::http1::Builder::new();
    let (mut sender, connection) =
        builder.title_case_headers(true).handshake(TokioIo::new(stream)).await.map_err(error_text)?;
    let driver = tokio::spawn(connection);
    let outcome = async {
        let response = sender.send_request(request).await.map_err(error_text)?;
        let status = response.status().as_u16();
        let redirects = matches!(status, 301 | 302 | 303 | 307 | 308);
        let location = response.headers().get("location").filter(|_| redirects);
        let location = location.and_then(|it| it.to_str().ok()).filter(|it| !it.is_empty()).map(str::to_owned);
        let (mut body, mut bytes) = (response.into_body(), Vec::new());
        while bytes.len() < PROBE_BYTES_MAX
            && let Some(frame) = body.frame().await
        {
            bytes.extend(frame.map_err(error_text)?.into_data().unwrap_or_default());
        }
        bytes.truncate(PROBE_BYTES_MAX);
        Ok(HttpResponse { status, location, body: String::from_utf8_lossy(&bytes).into_owned() })
    };
    let outcome = outcome.await;
    driver.abort();
    outcome
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_of_the_pod_replace_or_remove_the_defaults() {
        let sent = |own: &[(&str, &str)]| {
            let header = |(name, value): &(&str, &str)| HTTPHeader { name: (*name).into(), value: (*value).into() };
            let own: Vec<HTTPHeader> = own.iter().map(header).collect();
            let lines = request_headers(&own, "ua").into_iter().map(|(name, value)| format!("{name}={value}"));
            lines.collect::<Vec<_>>().join(" ")
        };
        assert_eq!(sent(&[("HOST", "h")]), "User-Agent=ua Accept=*/* Connection=close");
        assert_eq!(sent(&[("accept", "a"), ("User-Agent", "u")]), "Connection=close accept=a User-Agent=u");
        assert_eq!(sent(&[("Accept", ""), ("user-agent", ""), ("X", "")]), "Connection=close X=");
        assert_eq!(sent(&[("Accept", "a"), ("Accept", "b")]), "User-Agent=ua Connection=close Accept=a Accept=b");
    }

    #[test]
    fn redirects_are_followed_to_the_same_host_only() {
        let url = Url::parse("http://10.1.0.7:8080/a/b?c=d").unwrap();
        for (location, expected) in [
            (Some("/ready"), Some("http://10.1.0.7:8080/ready")),
            (Some("ready?now"), Some("http://10.1.0.7:8080/a/ready?now")),
            (Some("https://10.1.0.7:8443/"), Some("https://10.1.0.7:8443/")),
            (Some("//10.1.0.7/x"), Some("http://10.1.0.7/x")),
            (Some("http://10.1.0.8:8080/ready"), None),
            (Some("//example.com/"), None),
            (Some("ftp://10.1.0.7/"), None),
            (Some("http://[/"), None),
            (None, None),
        ] {
            let response = HttpResponse { status: 302, location: location.map(str::to_owned), body: String::new() };
            assert_eq!(redirect(&url, &response).as_ref().map(Url::as_str), expected, "{location:?}");
        }
    }
}
