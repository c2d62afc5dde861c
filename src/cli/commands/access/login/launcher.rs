//! Opens the identity provider's login page in the person's browser, for `barque login`.
//!
//! The browser is the command in `$BROWSER`, or else the system's default. No shell is involved, because the URL comes
//! from the server.

use std::ffi::{OsStr, OsString};
use std::fmt::Display;
use std::path::Path;
use std::process::{Command, Stdio};

use base::platform::Platform;

/// Starts the browser with an HTTPS URL, without waiting for it; other URLs are ignored. A failure only prints a
/// warning, because the person can still open the URL by hand.
pub fn open(url: &str) {
    if !url.starts_with("https://") {
        return;
    }
    let chosen = std::env::var_os("BROWSER").filter(|value| !value.is_empty());
    let setting = chosen.unwrap_or_else(|| default_setting(Platform::CURRENT).into());
    let words = command_line(Platform::CURRENT, &setting, Path::new(&setting).is_file(), url);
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

/// Returns the command that opens a URL in the user's default browser.
fn default_setting(platform: Platform) -> &'static str {
    match platform {
        Platform::Linux => "xdg-open",
        Platform::MacOs => "open",
        // `start` is a command of cmd.exe, which would end the URL at its first `&` and run the rest.
        Platform::Windows => "rundll32.exe url.dll,FileProtocolHandler",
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
fn command_line(platform: Platform, setting: &OsStr, is_file: bool, url: &str) -> Vec<OsString> {
    if is_file {
        return vec![setting.to_owned(), url.into()];
    }
    let mut line = setting.to_string_lossy().into_owned();
    if platform == Platform::Windows {
        // There, a backslash is part of a path and escapes nothing.
        line = line.replace('\\', r"\\");
    }
    let mut words = shell_words::split(&line).unwrap_or_default();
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
            assert_eq!(command_line(Platform::Linux, OsStr::new(setting), is_file, url), expected, "{setting}");
        }
    }

    #[test]
    fn setting_on_windows_keeps_its_backslashes() {
        let url = "https://a.test/?b=c&d=e";
        let cases: [(&str, &[&str]); 3] = [
            (default_setting(Platform::Windows), &["rundll32.exe", "url.dll,FileProtocolHandler", url]),
            (r"C:\Tools\firefox.exe -P work", &[r"C:\Tools\firefox.exe", "-P", "work", url]),
            (r#""\\server\My Tools\edge.exe" %s"#, &[r"\\server\My Tools\edge.exe", url]),
        ];
        for (setting, expected) in cases {
            assert_eq!(command_line(Platform::Windows, OsStr::new(setting), false, url), expected, "{setting}");
        }
    }
}
