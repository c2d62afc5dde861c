//! Progress of a command: its phases and how long each took, redrawn in place on a terminal, one line each elsewhere.

use std::io::Write;
use std::time::Instant;

/// Shows the phases of one command on stderr, so that stdout stays for results.
pub struct Progress {
    terminal: bool,
    /// Whether notes and news are dropped.
    is_silent: bool,
    began: Instant,
    phase: Option<(String, Instant)>,
    /// The last line of [`Self::long_news`], and its time.
    logged: (String, Instant),
}

impl Default for Progress {
    fn default() -> Self {
        Self::new()
    }
}

impl Progress {
    /// Starts the clock.
    pub fn new() -> Self {
        Self {
            terminal: base::platform::is_ansi_terminal(&std::io::stderr()),
            is_silent: false,
            began: Instant::now(),
            phase: None,
            logged: (String::new(), Instant::now()),
        }
    }

    /// For work without phases that a server does, whose stderr is a log.
    pub fn silent() -> Self {
        Self { is_silent: true, ..Self::new() }
    }

    /// A phase begins; the one before it is done.
    pub fn begin(&mut self, what: &str) {
        self.done();
        self.phase = Some((what.to_owned(), Instant::now()));
        self.logged = (String::new(), Instant::now());
        self.show(what, "");
    }

    /// News within a phase, as `2 of 3`.
    pub fn news(&self, news: &str) {
        if let Some((what, _)) = &self.phase
            && self.terminal
        {
            self.show(what, news);
        }
    }

    /// News of a phase that may take hours. What cannot be redrawn in place gets a line of its own, every ten seconds.
    pub fn long_news(&mut self, news: &str) {
        if self.is_silent {
            return;
        }
        let fits = self.terminal && self.phase.as_ref().is_some_and(|(what, _)| what.len() + news.len() < 75);
        if !fits && self.logged.0 != news && self.logged.1.elapsed().as_secs() >= 10 {
            eprintln!("{}    {news}", if self.terminal { "\r\x1b[K" } else { "" });
            self.logged = (news.to_owned(), Instant::now());
        }
        self.news(if fits { news } else { "" });
    }

    /// The phase is done.
    pub fn done(&mut self) {
        self.end('✓');
    }

    /// The phase has failed.
    pub fn fail(&mut self) {
        self.end('✗');
    }

    fn end(&mut self, mark: char) {
        if let Some((what, since)) = self.phase.take() {
            let took = since.elapsed().as_secs_f64();
            if self.terminal {
                eprint!("\r\x1b[K");
            }
            eprintln!("  {mark} {what:<46} {took:>5.1} s");
        }
    }

    /// A line that stays, as a warning.
    pub fn note(&mut self, text: &str) {
        if self.is_silent {
            return;
        }
        if self.terminal && self.phase.is_some() {
            eprint!("\r\x1b[K");
        }
        eprintln!("  ! {text}");
    }

    /// Seconds since the command began.
    pub fn seconds(&self) -> f64 {
        self.began.elapsed().as_secs_f64()
    }

    fn show(&self, what: &str, news: &str) {
        if self.terminal {
            eprint!("\r\x1b[K  … {what} {news}");
            // A terminal that cannot be flushed shows the line a little later.
            let _ = std::io::stderr().flush();
        }
    }
}

/// A bar with the percentage, such as `[#####               ]  25%`.
pub fn bar(done: u64, total: u64) -> String {
    const WIDTH: usize = 20;
    let percent = (done.saturating_mul(100) / total.max(1)).min(100) as usize;
    format!("[{:<WIDTH$}] {percent:>3}%", "#".repeat(percent * WIDTH / 100))
}

/// Asks a question on the terminal; the default is no.
pub fn confirm(question: &str) -> bool {
    eprint!("{question} [y/N] ");
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer).is_ok() && matches!(answer.trim().to_lowercase().as_str(), "y" | "yes")
}
