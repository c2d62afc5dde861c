//! Opens the identity provider's login page in the person's browser, for `barque login`.
//!
//! The browser is the command in `$BROWSER`, or else `xdg-open`. No shell is involved, because the URL comes from the
//! server.

use std::ffi::{OsStr, OsString};
use std::fmt::Display;
use std::path::Path;
use std::process::{Command, Stdio};

/// Starts the browser with an HTTPS URL, without waiting for it; other URLs are ignored. A failure only prints a
/// warning, because the person can still open the URL by hand.
pub fn open(url: &str) {
    if !url.starts_with("https://") {
        return;
    }
    let setting = std::env::var_os("BROWSER").filter(|value| !value.is_empty()).unwrap_or_else(|| "xdg-open".into());
    let words = command_line(&setting, Path::new(&setting).is_file(), url);
    let Some((program, arguments)) = words.split_first() else {
        warn(&setting, "it is not a valid command line");
        return;
    };

    let mut command = Command::new(program);
    command.args(arguments).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    match command.spawn() {
        Ok(mut browser) => {
            // The thread is not joined, because the browser may run for longer than this process.
            std::thread::spawn(move || {
                if let Ok(status) = browser.wait()
                    && !status.success()
                {
                    warn(&setting, status);
                }
            });
        }
        Err(error) => warn(&setting, error),
    }
}

fn warn(setting: &OsStr, problem: impl Display) {
    eprintln!(
        "Warning: failed to open the link with `{}`: {problem}. Open it yourself, or set BROWSER.",
        setting.display()
    );
}

/// Returns the program and its arguments, or nothing if the setting is invalid.
///
/// A setting that is the path of a file (`is_file`) is the program, even if it contains spaces. Any other is split into
/// words as a shell would split it. The URL replaces `%s`, or else comes last.
fn command_line(setting: &OsStr, is_file: bool, url: &str) -> Vec<OsString> {
    if is_file {
        return vec![setting.to_owned(), url.into()];
    }
    let mut words = shell_words::split(&setting.to_string_lossy()).unwrap_or_default();
    if !words.is_empty() && !words.iter().any(|word| word.contains("%s")) {
        words.push("%s".to_owned());
    }
    words.iter().map(|word| word.replace("%s", url).into()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn setting_is_split_unless_it_is_a_file_and_the_url_stays_one_word() {
        let url = "https://a.test/?b=c d&e='";
        let cases: [(&str, bool, &[&str]); 6] = [
            ("firefox", false, &["firefox", url]),
            ("chromium --profile-directory='Profile 2'", false, &["chromium", "--profile-directory=Profile 2", url]),
            ("firefox %s -P work", false, &["firefox", url, "-P", "work"]),
            ("/mnt/c/Program Files/chrome.exe", true, &["/mnt/c/Program Files/chrome.exe", url]),
            ("firefox 'work", false, &[]),
            (" ", false, &[]),
        ];
        for (setting, is_file, expected) in cases {
            assert_eq!(command_line(OsStr::new(setting), is_file, url), expected, "{setting}");
        }
    }
}
