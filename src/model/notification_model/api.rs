//! The requests of `barque notify`, and their answer.

use std::str::FromStr;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::SecretUrl;

/// POST takes a [`Request`] on the leader, and returns an [`Overview`].
pub const PATH: &str = "/barque/v1/notifications";
const NAME_CHARS_MAX: usize = 63;

/// A request of an administrator. Each may be repeated.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(tag = "action", rename_all = "camelCase")]
pub enum Request {
    /// Sends a test message to a channel, and uses that channel if the message is accepted.
    Enable(Box<Channel>),
    /// Sends a test message.
    Test,
    /// Changes nothing.
    Status,
    /// Forgets the channel.
    Disable,
}

/// Where messages go, and in which form.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Channel {
    /// Receives the messages.
    pub url: SecretUrl,
    /// The form of the messages.
    pub format: Format,
    /// Is requested every minute while messages can be delivered.
    pub heartbeat_url: Option<SecretUrl>,
    /// The cluster's name in messages; without one they show its id.
    pub name: Option<String>,
}

/// The form of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Format {
    /// For the webhooks of Slack and Mattermost, and Discord's Slack-compatible ones.
    Slack,
    /// Plain text, as ntfy takes it.
    Text,
    /// For programs.
    Json,
}

impl Format {
    /// The value of `--format`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Slack => "slack",
            Self::Text => "text",
            Self::Json => "json",
        }
    }
}

impl FromStr for Format {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut formats = [Self::Slack, Self::Text, Self::Json].into_iter();
        formats
            .find(|format| format.name() == text)
            .ok_or("use slack (also for Discord and Mattermost), text (for ntfy) or json")
    }
}

/// Checks a cluster's name for messages.
///
/// # Errors
/// The rule that the name breaks.
pub fn parse_name(text: &str) -> Result<String, String> {
    let is_allowed = |letter: char| letter.is_alphanumeric() || matches!(letter, ' ' | '-' | '_' | '.');
    let name = text.trim();
    if name.is_empty() || name.chars().count() > NAME_CHARS_MAX || !name.chars().all(is_allowed) {
        return Err(format!("use up to {NAME_CHARS_MAX} letters, digits, spaces, dots, hyphens and underscores"));
    }
    Ok(name.to_owned())
}

/// The state of the notifications, without any part of a URL. It is the stable form of `barque notify -o json`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Overview {
    /// Whether a channel is set. If not, the other fields are empty.
    pub enabled: bool,
    /// The form of the messages.
    pub format: Option<Format>,
    /// The cluster's name in messages.
    pub name: String,
    /// Whether nothing is sent, because this cluster rehearses a restore with the original's settings.
    pub muted: bool,
    /// Whether the heartbeat URL is requested.
    pub heartbeat: Heartbeat,
    /// When the last message of a leader was accepted.
    pub last_delivery: Option<Timestamp>,
    /// Why the last message was not accepted.
    pub failure: Option<String>,
    /// Why the last heartbeat was not accepted.
    pub heartbeat_failure: Option<String>,
    /// The code and subject of each finding that was sent and has not ended.
    pub reported: Vec<String>,
}

/// Whether the heartbeat URL is requested.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Heartbeat {
    /// There is no such URL.
    #[default]
    Off,
    /// Every minute, unless the last message has failed.
    On,
    /// No, because the URL was set in the cluster that this one is a copy of.
    Inherited,
    /// No, because this cluster was restored elsewhere.
    Withdrawn,
}
