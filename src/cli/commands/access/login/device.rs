//! `barque login --device`: OAuth's device flow (RFC 8628), for a computer without a browser.
//!
//! The person opens a page on any other device and enters a short code, while this file polls for the result. All
//! requests go to a master, which passes them on to the identity provider, and finally answers with a session.

use std::time::Duration;

use access_model::login::{Grant, Outcome, Verifier};
use client::Client;
use explain::text::printable;

use crate::Error;
use crate::access::request::redeem;

/// The interval between polls if the provider names none.
const DEFAULT_INTERVAL: Duration = Duration::from_secs(5);
/// The time that is added to the interval when the provider asks to slow down, or a request fails.
const SLOW_DOWN_STEP: Duration = Duration::from_secs(5);
const INTERVAL_SECONDS_MAX: u64 = 60;

/// Prints the page and the code, and polls until the login has succeeded or failed. The caller sets the deadline.
pub async fn run(client: &Client) -> Result<Outcome, Error> {
    // The verifier is the secret of this login attempt (PKCE). `redeem` sends one step of the login to a master.
    let verifier = Verifier::new(base::random::bytes());
    let device = match redeem(client, &Grant::NewDevice(verifier.clone())).await? {
        Outcome::Device(device) => device,
        other => return Ok(other),
    };

    let page = device.verification_uri_complete.unwrap_or(device.verification_uri);
    eprintln!(
        "To log in, open this page on any device:\n  {}\nYour code is {}",
        printable(&page),
        printable(&device.user_code)
    );

    let mut interval = match device.interval {
        Some(seconds) => Duration::from_secs(seconds.clamp(1, INTERVAL_SECONDS_MAX)),
        None => DEFAULT_INTERVAL,
    };
    let grant = Grant::Device(device.device_code, verifier);
    loop {
        tokio::time::sleep(interval).await;
        match redeem(client, &grant).await {
            Ok(Outcome::Pending) => {}
            Ok(Outcome::SlowDown) => interval += SLOW_DOWN_STEP,
            Err(Error::Client(error)) if error.is_transient() => interval += SLOW_DOWN_STEP,
            outcome => return outcome,
        }
    }
}
