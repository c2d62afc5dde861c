//! Makes a hook fail when any program of a pipe fails.
//!
//! A shell returns the status of a pipe's last program, so `pg_dumpall | gzip` succeeds without a database. The option
//! `pipefail` changes that, but dash, the `/bin/sh` of most Debian images, does not have it.

/// The line that a hook prints on standard error if its container has no shell with `pipefail`.
pub const UNCHECKED_MARKER: &str = "barque: this shell has no pipefail";
/// What users are told about a pipe whose failures cannot be seen.
pub const UNCHECKED_ADVICE: &str = "a pipe in which only the last program can fail the backup: run it in a shell with \
    `set -o pipefail`, or leave the pipe out. Barque compresses dumps itself";

const SHELLS: [&str; 4] = ["sh", "ash", "dash", "bash"];

/// Rewrites a command of the form `SHELL -c SCRIPT` so that it fails if a program in one of its pipes fails. Returns
/// whether the command also has a pipe that this cannot reach, because it passes that to another shell.
pub(crate) fn check(command: &mut [String]) -> bool {
    let [shell, flags, script, ..] = command else { return has_unchecked_pipe(command) };
    let is_shell = shell.rsplit('/').next().is_some_and(|name| SHELLS.contains(&name));
    let letters = flags.strip_prefix('-').and_then(|flags| flags.strip_suffix('c'));
    if !is_shell || !letters.is_some_and(|letters| letters.chars().all(|letter| "eux".contains(letter))) {
        return has_unchecked_pipe(command);
    }
    let scan = Scan::of(script);
    let has_inner_pipe = scan.quoted.contains(" | ") && !script.contains("pipefail");
    if !scan.pipes.is_empty() {
        *script = if scan.is_compound { with_pipefail(flags, script) } else { with_statuses(script, &scan.pipes) };
    }
    has_inner_pipe
}

/// Whether a command that runs as it is seems to have a pipe, and does not set `pipefail` itself.
pub(crate) fn has_unchecked_pipe(command: &[String]) -> bool {
    command.iter().any(|word| word.contains(" | ")) && !command.iter().any(|word| word.contains("pipefail"))
}

/// A single pipe, for any POSIX shell. Each program that fails writes its status to descriptor 9, and the first
/// status becomes that of the script.
fn with_statuses(script: &str, pipes: &[usize]) -> String {
    let mut programs = Vec::new();
    let mut start = 0;
    for end in pipes.iter().copied().chain([script.len()]) {
        programs.push(format!("{{ ( {} ) 8>&- 9>&- || echo $? >&9; }}", &script[start..end]));
        start = end + 1;
    }
    let pipe = programs.join(" | ");
    format!("exec 8>&1; set -- $( {{ {pipe} >&8; }} 9>&1 ); exit \"${{1:-0}}\"")
}

/// Any script, with `pipefail` of its own shell or else of bash. The options make bash behave like dash.
fn with_pipefail(flags: &str, script: &str) -> String {
    let quoted = script.replace('\'', r"'\''");
    format!(
        "if (set -o pipefail) 2>/dev/null; then set -o pipefail; \
         elif command -v bash >/dev/null; then exec bash --posix -O xpg_echo -o pipefail {flags} '{quoted}' \"$0\" \"$@\"; \
         else echo '{UNCHECKED_MARKER}' >&2; fi; {script}"
    )
}

/// The parts of a script that matter for its pipes.
#[derive(Default)]
struct Scan {
    /// The byte offsets of the pipe characters outside quotes.
    pipes: Vec<usize>,
    /// Whether the script is more than one pipe of simple commands.
    is_compound: bool,
    /// The text within quotes.
    quoted: String,
}

impl Scan {
    fn of(script: &str) -> Self {
        let mut scan = Self::default();
        let mut letters = script.char_indices().peekable();
        let mut quote = None;
        let mut previous = ' ';
        while let Some((offset, letter)) = letters.next() {
            match (quote, letter) {
                (None | Some('"'), '\\') => {
                    letters.next();
                }
                (Some(open), _) if letter == open => quote = None,
                (Some(open), _) => {
                    // A substitution has quotes of its own.
                    scan.is_compound |= open == '"' && (letter == '`' || (previous, letter) == ('$', '('));
                    scan.quoted.push(letter);
                }
                (None, '\'' | '"') => quote = Some(letter),
                (None, '#') if previous.is_whitespace() => {
                    scan.is_compound = true;
                    while letters.next_if(|(_, next)| *next != '\n').is_some() {}
                }
                (None, '|') => {
                    let is_or = letters.next_if(|(_, next)| *next == '|').is_some();
                    if is_or || previous == '>' {
                        scan.is_compound = true;
                    } else {
                        scan.pipes.push(offset);
                    }
                }
                // A redirection, as in `2>&1`.
                (None, '&') if matches!(previous, '>' | '<') => {}
                // A variable, as in `${USER}`.
                (None, '{') if previous == '$' => {}
                (None, ';' | '&' | '\n' | '(' | ')' | '{' | '`' | '!') => scan.is_compound = true,
                (None, _) => {}
            }
            previous = letter;
        }
        scan
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    /// The status, the output and whether the marker was printed. Scripts use only built-in commands, so that an empty
    /// `path` hides nothing but bash.
    fn run(shell: &str, path: &str, script: &str) -> (i32, String, bool) {
        let mut command = [shell, "-c", script].map(str::to_owned);
        assert!(!check(&mut command), "{script}");
        let output = Command::new(shell).args(&command[1..]).env("PATH", path).output().unwrap();
        let is_unchecked = String::from_utf8_lossy(&output.stderr).contains(UNCHECKED_MARKER);
        (output.status.code().unwrap(), String::from_utf8(output.stdout).unwrap(), is_unchecked)
    }

    #[test]
    fn single_pipe_fails_with_any_of_its_programs_in_every_shell() {
        for shell in ["/bin/sh", "/bin/bash"] {
            for (script, status, output) in [
                ("missing -U postgres | echo packed", 127, "packed\n"),
                ("exec missing 2>&1|read line|echo 'a|b' \"c;d\" e\\|f", 127, "a|b c;d e|f\n"),
                ("true | exit 3 | true", 3, ""),
                ("true | exit 4", 4, ""),
                ("echo row | read line", 0, ""),
            ] {
                assert_eq!(run(shell, "/missing", script), (status, output.to_owned(), false), "{shell}: {script}");
            }
        }
    }

    #[test]
    fn script_fails_with_its_pipe_or_says_that_it_cannot() {
        let script = "# It's a comment.\ncd / && echo 'a' && (exit 3) | true";
        for shell in ["/bin/sh", "/bin/bash"] {
            assert_eq!(run(shell, "/usr/bin:/bin", script), (3, "a\n".to_owned(), false), "{shell}");
            assert_eq!(run(shell, "/usr/bin:/bin", "false || echo a | cat"), (0, "a\n".to_owned(), false), "{shell}");
        }
        let has_pipefail = Command::new("/bin/sh").args(["-c", "set -o pipefail"]).output().unwrap().status.success();
        let status = if has_pipefail { 3 } else { 0 };
        assert_eq!(run("/bin/sh", "/missing", script), (status, "a\n".to_owned(), !has_pipefail));
    }

    #[test]
    fn pipe_of_another_shell_is_reported_and_left_as_it_is() {
        for (words, is_unchecked) in [
            (&["/bin/sh", "-c", "su postgres -c 'pg_dumpall | gzip'"][..], true),
            (&["su", "postgres", "-c", "pg_dumpall | gzip"], true),
            (&["/bin/sh", "-c", "bash -o pipefail -c 'pg_dumpall | gzip'"], false),
            (&["/bin/sh", "-c", "grep -E 'a|b' file || true"], false),
        ] {
            let mut command: Vec<String> = words.iter().map(|word| (*word).to_owned()).collect();
            assert_eq!(check(&mut command), is_unchecked, "{words:?}");
            assert_eq!(command, words);
        }
    }
}
