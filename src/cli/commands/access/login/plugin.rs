//! `barque login --exec-credential`: the credential plugin that kubectl runs to get a token.
//!
//! The plugin prints the cached session as an ExecCredential. If that session has expired or was revoked, it first runs
//! a new login. Standard output belongs to kubectl, so all messages go to standard error.

use std::time::Duration;

use client::{Call, Client};
use serde_json::json;

use super::cache::{Cache, Cached};
use super::session::{Flow, Initiator, as_session, log_in};
use super::{entries, verdict};
use crate::Error;

/// How long to wait for a master to say whether the session is still valid.
const CHECK_DEADLINE: Duration = Duration::from_secs(1);
/// The interval at which to look for the result of another process's login.
const LOCK_INTERVAL: Duration = Duration::from_millis(200);
/// A session that expires sooner than this is not handed out.
const TIME_LEFT_MIN: Duration = Duration::from_secs(5);

/// Prints an ExecCredential with a valid session token, after a login if necessary.
pub async fn print_credential(client: &Client, cache: &Cache, flow: Flow) -> Result<(), Error> {
    let Cached { token, expires } = match cache.read() {
        Some(session) if is_usable(client, &session).await? => session,
        unusable => renew(client, cache, unusable, flow).await?,
    };
    let status = json!({"token": token, "expirationTimestamp": objects::time::format(expires)});
    println!("{}", json!({"apiVersion": entries::PLUGIN_VERSION, "kind": "ExecCredential", "status": status}));
    Ok(())
}

/// Returns whether the masters accept a session, and it is not about to expire. If no master answers, this computer's
/// clock decides.
async fn is_usable(client: &Client, session: &Cached) -> Result<bool, Error> {
    let session_client = &as_session(client, &session.token)?;
    let masters = client.endpoints().addresses();
    let statuses = masters.iter().map(|master| async move {
        let response = session_client.request_to(master, Call::get("/api").deadline(CHECK_DEADLINE)).await.ok()?;
        Some(response.status.as_u16())
    });

    let time_left = session.expires.duration_since(base::clock::now());
    // One master's refusal outweighs the acceptance by others. `None` means that no master could check the token.
    let is_valid = verdict::is_accepted(statuses.collect()).await.unwrap_or(time_left.is_positive());
    // If this computer's clock is far ahead, `time_left` is very negative although the masters accept the session. With
    // the absolute value, such a session does not count as about to expire.
    let is_about_to_expire = time_left.unsigned_abs() < TIME_LEFT_MIN;
    Ok(is_valid && !is_about_to_expire)
}

/// Returns a session other than the `unusable` one. If another process is logging in, waits for its session. Otherwise
/// takes the lock and logs in.
async fn renew(client: &Client, cache: &Cache, unusable: Option<Cached>, flow: Flow) -> Result<Cached, Error> {
    let mut has_announced_wait = false;
    loop {
        // The lock is tried before the cache is read, so that a login that has just finished is not repeated.
        let lock = cache.try_lock()?;
        if let Some(session) = cache.read()
            && Some(&session) != unusable.as_ref()
        {
            return Ok(session);
        }
        if lock.is_some() {
            return log_in(client, cache, flow, Initiator::Plugin).await;
        }

        if !has_announced_wait {
            eprintln!("Waiting for the login of another command, or for `barque login`.");
            has_announced_wait = true;
        }
        tokio::time::sleep(LOCK_INTERVAL).await;
    }
}
