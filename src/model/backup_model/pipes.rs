//! Makes a hook fail when any program of a pipe fails.
//!
//! A shell returns the status of a pipe's last program, so `pg_dumpall | gzip` succeeds without a database. The option
//! `pipefail` changes that, but dash, the `/bin/sh` of most Debian images, does not have it.

/// The line that a hook prints on standard error if its container has no shell with `pipefail`.
pub const UNCHECKED_MARKER: &str = "barque: this shell has no pipefail";
/// The advice for a pipe whose failures cannot be seen.
pub const UNCHECKED_ADVICE: &str = "a pipe in which only the last program can fail the backup: run it in a shell with \
    `set -o pipefail`, or leave the pipe out. Barque compresses dumps itself";

const SHELLS: [&str; 4] = ["sh", "ash", "dash", "bash"];
/// The words that a command follows.
const OPENERS: [&str; 10] = ["if", "elif", "while", "until", "then", "else", "do", "!", "(", "{"];
/// The words that end a compound command.
const CLOSERS: [&str; 5] = ["fi", "done", "esac", ")", "}"];

/// Rewrites a command of the form `SHELL -c SCRIPT` so that it fails if a program in one of its pipes fails. Returns
/// whether the command has a pipe that stays unchecked: one that it passes to another shell, or any pipe of a script
/// whose meaning `pipefail` would change.
pub(crate) fn check(command: &mut [String]) -> bool {
    let [shell, flags, script, ..] = command else { return has_unchecked_pipe(command) };
    let is_shell = shell.rsplit('/').next().is_some_and(|name| SHELLS.contains(&name));
    let letters = flags.strip_prefix('-').and_then(|flags| flags.strip_suffix('c'));
    if !is_shell || !letters.is_some_and(|letters| letters.chars().all(|letter| "eux".contains(letter))) {
        return has_unchecked_pipe(command);
    }
    let scan = Scan::of(script);
    let sets_pipefail = script.contains("pipefail");
    if !scan.pipes.is_empty() {
        if !scan.is_compound {
            *script = with_statuses(script, &scan.pipes);
        } else if has_pipe_as_condition(&scan.tokens) || has_pipe_that_ends_early(&scan.tokens) {
            return !sets_pipefail;
        } else {
            *script = with_pipefail(flags, script);
        }
    }
    passes_pipe(&words_of(&scan.tokens)) && !sets_pipefail
}

/// Whether a command that runs as it is seems to have a pipe, and does not set `pipefail` itself.
pub(crate) fn has_unchecked_pipe(command: &[String]) -> bool {
    let words: Vec<&str> = command.iter().map(String::as_str).collect();
    passes_pipe(&words) && !words.iter().any(|word| word.contains("pipefail"))
}

/// Whether an argument seems to be a script with a pipe. Without spaces around it, a pipe counts only after `-c`.
fn passes_pipe(words: &[&str]) -> bool {
    let mut follows_flag = false;
    for word in words {
        if word.contains(" | ") {
            return true;
        }
        if follows_flag {
            let scan = Scan::of(word);
            if !scan.pipes.is_empty() || passes_pipe(&words_of(&scan.tokens)) {
                return true;
            }
        }
        follows_flag = word.starts_with('-') && !word.starts_with("--") && word.ends_with('c');
    }
    false
}

/// Whether the status of a pipe decides what runs next: after `if`, `while`, `until` or `!`, or before `||`.
fn has_pipe_as_condition(tokens: &[Token]) -> bool {
    let mut is_in_condition = false;
    let mut is_negated = false;
    let mut list_has_pipe = false;
    let mut previous = &Token::End;
    for token in tokens {
        let word = token.word().unwrap_or_default();
        if *previous == Token::End && !CLOSERS.contains(&word) {
            is_negated = false;
            list_has_pipe = false;
        }
        let begins_command =
            previous.word().is_none_or(|before| OPENERS.contains(&before) || CLOSERS.contains(&before));
        match token {
            Token::Pipe if is_in_condition || is_negated => return true,
            Token::Pipe => list_has_pipe = true,
            Token::Or if list_has_pipe => return true,
            Token::Word(_) if begins_command => match word {
                "if" | "elif" | "while" | "until" => is_in_condition = true,
                "then" | "do" => is_in_condition = false,
                "!" => is_negated = true,
                _ => {}
            },
            _ => {}
        }
        previous = token;
    }
    false
}

/// Whether a pipe has `yes`, `head` or `grep -q`, with which SIGPIPE ends a program although all is well.
fn has_pipe_that_ends_early(tokens: &[Token]) -> bool {
    let commands = tokens.split(|token| matches!(token, Token::Or | Token::And | Token::End));
    let pipes = commands.filter(|command| command.contains(&Token::Pipe));
    pipes.flat_map(|pipe| pipe.split(|token| *token == Token::Pipe)).any(|program| ends_early(&words_of(program)))
}

fn ends_early(program: &[&str]) -> bool {
    let is_quiet = program.iter().any(|word| match word.strip_prefix("--") {
        Some(option) => matches!(option, "quiet" | "silent"),
        None => word.starts_with('-') && word.contains('q'),
    });
    let path = program.iter().copied().find(|word| !OPENERS.contains(word) && !word.contains('='));
    match path.and_then(|path| path.rsplit('/').next()) {
        Some("yes" | "head") => true,
        Some("grep" | "egrep" | "fgrep") => is_quiet,
        _ => false,
    }
}

/// A single pipe, for any POSIX shell. Each program that fails writes its status to descriptor 9, and the first
/// status becomes that of the script. Status 141, of SIGPIPE, only says that the next program has stopped reading.
fn with_statuses(script: &str, pipes: &[usize]) -> String {
    let mut programs = Vec::new();
    let mut start = 0;
    for end in pipes.iter().copied().chain([script.len()]) {
        let is_last = end == script.len();
        let report = if is_last { "echo $? >&9" } else { "{ code=$?; [ $code = 141 ] || echo $code >&9; }" };
        programs.push(format!("{{ ( {} ) 8>&- 9>&- || {report}; }}", &script[start..end]));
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

/// A word or an operator of a script.
#[derive(PartialEq, Eq)]
enum Token {
    /// A word without its quotes, or a parenthesis.
    Word(String),
    Pipe,
    Or,
    And,
    /// `;`, `&` or the end of a line.
    End,
}

impl Token {
    fn word(&self) -> Option<&str> {
        match self {
            Self::Word(word) => Some(word.as_str()),
            _ => None,
        }
    }
}

fn words_of(tokens: &[Token]) -> Vec<&str> {
    tokens.iter().filter_map(Token::word).collect()
}

/// The parts of a script that matter for its pipes.
#[derive(Default)]
struct Scan {
    /// The byte offsets of the pipe characters outside quotes, `${...}` and `[[ ... ]]`.
    pipes: Vec<usize>,
    /// Whether the script is more than one pipe of simple commands.
    is_compound: bool,
    tokens: Vec<Token>,
    /// The word that is being read.
    word: String,
    /// Whether that word follows `[[`, and no `]]`.
    is_in_test: bool,
}

impl Scan {
    fn of(script: &str) -> Self {
        let mut scan = Self::default();
        let mut letters = script.char_indices().peekable();
        let mut quote = None;
        let mut open_braces = 0_usize;
        let mut previous = ' ';
        while let Some((offset, letter)) = letters.next() {
            match (quote, letter) {
                (None | Some('"'), '\\') => {
                    let escaped = letters.next().map(|(_, next)| next);
                    scan.word.extend(escaped.filter(|next| *next != '\n'));
                }
                (Some(open), _) if letter == open => quote = None,
                (Some(open), _) => {
                    // A substitution has quotes of its own.
                    scan.is_compound |= open == '"' && (letter == '`' || (previous, letter) == ('$', '('));
                    scan.word.push(letter);
                }
                (None, '\'' | '"') => quote = Some(letter),
                // A variable, as in `${USER}`.
                (None, '{') if previous == '$' => open_braces += 1,
                (None, '}') if open_braces > 0 => open_braces -= 1,
                (None, _) if open_braces > 0 => scan.word.push(letter),
                (None, ' ' | '\t') => scan.end_word(),
                (None, _) if scan.is_in_test && scan.word != "]]" && letter != '\n' => scan.word.push(letter),
                (None, '#') if previous.is_whitespace() => {
                    scan.is_compound = true;
                    while letters.next_if(|(_, next)| *next != '\n').is_some() {}
                }
                // A redirection, as in `>|file`.
                (None, '|') if previous == '>' => scan.is_compound = true,
                (None, '|') => {
                    if letters.next_if(|(_, next)| *next == '|').is_some() {
                        scan.add_operator(Token::Or);
                    } else {
                        scan.pipes.push(offset);
                        scan.add_operator(Token::Pipe);
                    }
                }
                // A redirection, as in `2>&1`.
                (None, '&') if matches!(previous, '>' | '<') => {}
                (None, '&') => {
                    let is_and = letters.next_if(|(_, next)| *next == '&').is_some();
                    scan.add_operator(if is_and { Token::And } else { Token::End });
                }
                (None, ';' | '\n') => scan.add_operator(Token::End),
                (None, '(' | ')') => scan.add_operator(Token::Word(letter.to_string())),
                (None, _) => {
                    scan.is_compound |= matches!(letter, '{' | '`' | '!');
                    scan.word.push(letter);
                }
            }
            previous = letter;
        }
        scan.end_word();
        scan
    }

    fn end_word(&mut self) {
        match self.word.as_str() {
            "" => return,
            "[[" => self.is_in_test = true,
            "]]" => self.is_in_test = false,
            _ => {}
        }
        self.tokens.push(Token::Word(std::mem::take(&mut self.word)));
    }

    fn add_operator(&mut self, operator: Token) {
        self.end_word();
        self.is_compound |= operator != Token::Pipe;
        // A line that ends with an operator continues on the next one.
        if operator != Token::End || matches!(self.tokens.last(), Some(Token::Word(_))) {
            self.tokens.push(operator);
        }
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
                ("exit 141 | echo row", 0, "row\n"),
                ("true | exit 141", 141, ""),
                ("true | echo ${missing:-a|b}", 0, "a|b\n"),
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
    fn script_that_pipefail_would_change_is_reported_and_left_as_it_is() {
        for (script, is_unchecked) in [
            ("if ps aux | grep postgres; then pg_dumpall; fi", true),
            ("while a|b\ndo c; done", true),
            ("until a | b; do c; done", true),
            ("! a | b", true),
            ("a |\n b || c", true),
            ("{ a | b; } || c", true),
            ("cd / && yes | tool", true),
            ("cd /; a | /usr/bin/head -1", true),
            ("a | grep -iq b && c", true),
            ("if a; then b | c; fi", false),
            ("a | while read line; do b; done", false),
            ("a | grep b; c || d", false),
            ("head file && echo yes | tool", false),
        ] {
            let mut command = ["sh", "-c", script].map(str::to_owned);
            assert_eq!(check(&mut command), is_unchecked, "{script}");
            assert_eq!(command[2] == script, is_unchecked, "{script}");
        }
    }

    #[test]
    fn bar_in_a_variable_or_a_test_is_no_pipe() {
        assert!(Scan::of("echo ${a//|/,} ${b:-${c}|d}").pipes.is_empty());
        assert_eq!(Scan::of("[[ $a =~ b|c ]]|d").pipes, [15]);
    }

    #[test]
    fn pipe_without_spaces_is_found_after_the_flag_of_a_shell() {
        assert!(has_unchecked_pipe(&["sh", "-c", "a|b"].map(str::to_owned)));
        assert!(!has_unchecked_pipe(&["sh", "-c", "grep -E 'a|b' file||true"].map(str::to_owned)));
    }

    #[test]
    fn pipe_of_another_shell_is_reported_and_left_as_it_is() {
        for (words, is_unchecked) in [
            (&["/bin/sh", "-c", "su postgres -c 'pg_dumpall | gzip'"][..], true),
            (&["/bin/sh", "-c", "su postgres -c 'pg_dumpall|gzip'"], true),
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
