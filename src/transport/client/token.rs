//! Bearer tokens for calls: fixed, from a file, or from a credential plugin (`client.authentication.k8s.io`).

use std::io::{IsTerminal, Read};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex, PoisonError, mpsc};
use std::time::Duration;

use http::HeaderValue;
use identity::Credential;
use jiff::Timestamp;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::Error;

/// How long a plugin may take, which may wait for a person.
const PLUGIN_DEADLINE: Duration = Duration::from_mins(15);
const OUTPUT_BYTES_MAX: u64 = 1 << 20;
/// How long the content of a token file is used; client-go's.
const FILE_LIFETIME: Duration = Duration::from_secs(60);
/// The shortest time between two runs of a plugin.
const RENEWAL_PAUSE: Duration = Duration::from_secs(10);

/// Where a kubeconfig's user gets a token. `Debug` shows no secret.
#[derive(Clone, PartialEq, Eq)]
pub enum TokenSource {
    /// `token`.
    Fixed(String),
    /// `tokenFile`.
    File(PathBuf),
    /// `exec`.
    Plugin(Box<Plugin>),
}

/// A credential plugin.
#[derive(Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Plugin {
    api_version: String,
    pub(crate) command: PathBuf,
    args: Option<Vec<String>>,
    env: Option<Vec<Variable>>,
    install_hint: Option<String>,
    interactive_mode: Option<String>,
    provide_cluster_info: bool,
    /// `spec.cluster` of its input.
    #[serde(skip)]
    pub(crate) cluster: Value,
}

#[derive(Clone, PartialEq, Eq, Deserialize)]
struct Variable {
    name: String,
    value: String,
}

/// The status of an ExecCredential.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Issued {
    token: Option<String>,
    expiration_timestamp: Option<Timestamp>,
    client_certificate_data: Option<String>,
    client_key_data: Option<String>,
}

impl std::fmt::Debug for TokenSource {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str("TokenSource")
    }
}

impl TokenSource {
    fn issue(&self) -> Result<Issued, Error> {
        let (token, expiration_timestamp) = match self {
            Self::Fixed(token) => (token.clone(), None),
            Self::File(path) => {
                let text = std::fs::File::open(path).and_then(read);
                let text = text.map_err(|error| Error::Token(format!("cannot read {}: {error}", path.display())))?;
                (text, Some(base::clock::now() + FILE_LIFETIME))
            }
            Self::Plugin(plugin) => {
                return plugin.run().map_err(|reason| Error::Token(format!("{} {reason}", plugin.command.display())));
            }
        };
        Ok(Issued { token: Some(token), expiration_timestamp, ..Issued::default() })
    }
}

fn read(source: impl Read) -> std::io::Result<String> {
    std::io::read_to_string(source.take(OUTPUT_BYTES_MAX))
}

impl Plugin {
    /// The argument after a flag.
    pub fn value_of(&self, flag: &str) -> Option<&str> {
        self.args.iter().flatten().skip_while(|argument| *argument != flag).nth(1).map(String::as_str)
    }

    /// The error completes a sentence about the program, and quotes none of its output.
    fn run(&self) -> Result<Issued, String> {
        let interactive = self.interactive_mode.as_deref() != Some("Never") && std::io::stdin().is_terminal();
        let mut input =
            json!({"apiVersion": self.api_version, "kind": "ExecCredential", "spec": {"interactive": interactive}});
        if self.provide_cluster_info {
            input["spec"]["cluster"] = self.cluster.clone();
        }
        let mut child = Command::new(base::platform::find_program(&self.command))
            .args(self.args.iter().flatten())
            .envs(self.env.iter().flatten().map(|variable| (&variable.name, &variable.value)))
            .env("KUBERNETES_EXEC_INFO", input.to_string())
            .stdin(if interactive { Stdio::inherit() } else { Stdio::null() })
            .stdout(Stdio::piped())
            .spawn()
            .map_err(|error| {
                format!("cannot be run: {error}. {}", self.install_hint.as_deref().unwrap_or("Install it"))
            })?;
        let (output, (sender, receiver)) = (child.stdout.take(), mpsc::channel());
        std::thread::spawn(move || sender.send(output.and_then(|output| read(output).ok()).unwrap_or_default()));
        let text = receiver.recv_timeout(PLUGIN_DEADLINE).inspect_err(|_| drop(child.kill()));
        let status = child.wait().map_err(|error| format!("cannot be waited for: {error}"))?;
        let text = text.map_err(|_| "has not answered in time")?;
        if !status.success() {
            return Err(format!("has failed ({status})"));
        }
        let answer: Value = serde_json::from_str(&text).unwrap_or_default();
        let issued = Issued::deserialize(&answer["status"]).ok();
        let issued = issued.filter(|issued| issued.token.is_some() || issued.client_key_data.is_some());
        issued.ok_or_else(|| "has printed no ExecCredential with a token or a certificate".to_owned())
    }
}

/// A token that is renewed from its source when it expires or is refused.
#[derive(Debug)]
pub struct Token {
    source: TokenSource,
    current: Mutex<Current>,
    renewing: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Debug)]
struct Current {
    header: Option<HeaderValue>,
    issued: Timestamp,
    expires: Option<Timestamp>,
}

impl Current {
    fn of(issued: &Issued) -> Result<Self, Error> {
        let header =
            issued.token.as_ref().map(|token| format!("Bearer {}", token.trim_start_matches('\u{feff}').trim()));
        let header = header.map(HeaderValue::try_from).transpose();
        let mut header = header.map_err(|_| Error::Token("the token contains control characters".into()))?;
        header.iter_mut().for_each(|header| header.set_sensitive(true));
        Ok(Self { header, issued: base::clock::now(), expires: issued.expiration_timestamp })
    }
}

impl Token {
    /// Gets the first token, and the certificate that a plugin may give in its place. Blocks while a plugin runs.
    ///
    /// # Errors
    /// [`Error::Token`].
    pub fn obtain(source: TokenSource) -> Result<(Arc<Self>, Option<Credential>), Error> {
        let issued = source.issue()?;
        let token = Self { source, current: Mutex::new(Current::of(&issued)?), renewing: Arc::default() };
        let parts = issued.client_certificate_data.zip(issued.client_key_data).filter(|(_, key)| !key.is_empty());
        Ok((Arc::new(token), parts.map(|(certificate, key)| Credential::new(certificate, key)).transpose()?))
    }

    fn current(&self) -> std::sync::MutexGuard<'_, Current> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn header(&self) -> Option<HeaderValue> {
        self.current().header.clone()
    }

    pub(crate) fn mark_refused(&self) {
        self.current().expires = Some(Timestamp::UNIX_EPOCH);
    }

    pub(crate) async fn renew_if_due(self: &Arc<Self>) -> Result<(), Error> {
        let (turn, now) = (Arc::clone(&self.renewing).lock_owned().await, base::clock::now());
        // A token from the future shows that the clock was set back.
        let is_due = |it: &Current| {
            it.expires.is_some_and(|expires| now < it.issued || now >= expires.max(it.issued + RENEWAL_PAUSE))
        };
        if !is_due(&self.current()) {
            return Ok(());
        }
        let (this, (sender, outcome)) = (Arc::clone(self), tokio::sync::oneshot::channel());
        // It goes on when the call is cancelled, so that a person gets one prompt, and does not delay the end of the process.
        std::thread::spawn(move || {
            let renewed = this.source.issue().and_then(|issued| Current::of(&issued));
            this.current().issued = base::clock::now();
            drop((sender.send(renewed.map(|renewed| *this.current() = renewed)), turn));
        });
        outcome.await.unwrap_or(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plugin(script: &str) -> TokenSource {
        let entry = json!({"apiVersion": "client.authentication.k8s.io/v1beta1", "command": "sh", "args": ["-c", script],
            "env": [{"name": "WORD", "value": "hidden"}], "interactiveMode": "Never"});
        TokenSource::Plugin(serde_json::from_value(entry).unwrap())
    }

    #[tokio::test]
    async fn plugin_runs_again_only_after_a_refusal_and_a_pause() {
        let script = r#"case $KUBERNETES_EXEC_INFO in *v1beta1*) echo "{\"status\": {\"token\": \"$WORD-$$\"}}"; esac"#;
        let (token, _) = Token::obtain(plugin(script)).unwrap();
        let first = token.header().unwrap();
        assert!(first.as_bytes().starts_with(b"Bearer hidden-") && !format!("{token:?}").contains("hidden"));
        token.current().issued -= RENEWAL_PAUSE;
        token.renew_if_due().await.unwrap();
        assert_eq!(token.header().unwrap(), first);
        token.mark_refused();
        token.renew_if_due().await.unwrap();
        let second = token.header().unwrap();
        assert_ne!(second, first);
        token.mark_refused();
        token.renew_if_due().await.unwrap();
        assert_eq!(token.header().unwrap(), second);
        token.current().issued += Duration::from_secs(100_000_000);
        token.renew_if_due().await.unwrap();
        assert_ne!(token.header().unwrap(), second, "the clock was set back");
    }

    #[test]
    fn failures_name_their_cause_and_quote_no_token() {
        for (source, words) in [
            (plugin("echo $WORD; exit 3"), "sh has failed (exit status: 3)"),
            (plugin("echo $WORD"), "no ExecCredential"),
            (plugin("exec yes $WORD 2>/dev/null"), "has failed"),
            (TokenSource::Plugin(Box::new(Plugin { command: "/missing".into(), ..Plugin::default() })), "Install it"),
            (TokenSource::File("/missing".into()), "cannot read /missing"),
            (TokenSource::Fixed("hidden\nhidden".into()), "control characters"),
        ] {
            let message = Token::obtain(source).unwrap_err().to_string();
            assert!(message.contains(words) && !message.contains("hidden"), "{message}");
        }
    }
}
