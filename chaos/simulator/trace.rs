//! The trace of a run: what the simulator does and what the masters log, with virtual times. It is always hashed, and
//! printed on request, so that printing cannot change a run.

use std::cell::RefCell;
use std::fmt::{self, Write as _};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::Write as _;

use tracing::field::Field;
use tracing::level_filters::LevelFilter;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};

use crate::shared::{now, plan_time};

/// How much of the trace is printed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub enum Detail {
    /// Nothing.
    #[default]
    Off,
    /// Faults, and what the masters log.
    Events,
    /// Also each durable write, each applied entry, and each change of an API object.
    Writes,
    /// Also the debug lines of the masters, and openraft's own.
    Debug,
}

#[derive(Default)]
struct Trace {
    detail: Detail,
    hasher: DefaultHasher,
    /// The machine that is running.
    machine: usize,
}

thread_local! {
    static TRACE: RefCell<Trace> = RefCell::default();
}

/// Prints the trace from now on.
pub fn show(detail: Detail) {
    TRACE.with_borrow_mut(|trace| trace.detail = detail);
}

/// Begins to receive what the masters log, for a trace that will be shown with this detail.
pub fn begin(detail: Detail) {
    // It fails only for a second run in one process.
    let _ = tracing::subscriber::set_global_default(Logs { debug: detail == Detail::Debug });
}

/// Attributes the following log lines to a machine.
pub fn enter(machine: usize) {
    TRACE.with_borrow_mut(|trace| trace.machine = machine);
}

/// Adds a line about a machine, or about the run.
pub fn note(machine: Option<usize>, text: fmt::Arguments<'_>) {
    let text = text.to_string();
    hash(&text);
    print(Detail::Events, machine, format_args!("{text}"));
}

/// Prints a line at this level of detail, without hashing it.
pub fn print(detail: Detail, machine: Option<usize>, text: fmt::Arguments<'_>) {
    if TRACE.with_borrow(|trace| trace.detail) >= detail {
        let name = machine.map_or_else(String::new, |machine| format!("m{}", machine + 1));
        // The reader may have closed the pipe.
        let _ = writeln!(std::io::stderr(), "{:>6} {name:<3} {text}", plan_time());
    }
}

/// Adds a value to the hash, with the present time.
pub fn hash(value: impl Hash) {
    TRACE.with_borrow_mut(|trace| (now(), value).hash(&mut trace.hasher));
}

/// The hash of everything so far.
pub fn digest() -> u64 {
    TRACE.with_borrow(|trace| trace.hasher.finish())
}

/// Receives the log lines of the masters. It keeps no spans.
struct Logs {
    debug: bool,
}

fn is_own(metadata: &Metadata<'_>) -> bool {
    ["consensus", "master", "registry", "scheduler", "controllers"]
        .iter()
        .any(|name| metadata.target().starts_with(name))
}

fn is_traced(metadata: &Metadata<'_>) -> bool {
    *metadata.level() <= Level::INFO && is_own(metadata)
}

impl Subscriber for Logs {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        let is_verbose = *metadata.level() <= Level::INFO || is_own(metadata);
        metadata.is_event() && (is_traced(metadata) || self.debug && is_verbose)
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(if self.debug { LevelFilter::DEBUG } else { LevelFilter::INFO })
    }

    fn event(&self, event: &Event<'_>) {
        let mut line = String::new();
        event.record(&mut |field: &Field, value: &dyn fmt::Debug| {
            // Writing to memory cannot fail.
            let _ = match field.name() {
                "message" => write!(line, "{value:?}"),
                name => write!(line, " {name}={value:?}"),
            };
        });
        let machine = Some(TRACE.with_borrow(|trace| trace.machine));
        if is_traced(event.metadata()) {
            note(machine, format_args!("{line}"));
        } else {
            print(Detail::Debug, machine, format_args!("{line}"));
        }
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}
