//! The text of a plan: one setting, step or expectation on each line, and comments after `#`.
//!
//! ```text
//! snapshot-every 20
//! at 300 power-cut follower1 for 900
//! at 0 on before-install of all after 2 kill it for 500
//! at 0..900 expect term of m1,m2 is 1
//! at 900 call write on m2 within 100 expect ok
//! expect reached install
//! ```

use std::fmt;
use std::iter::Peekable;
use std::str::{FromStr, SplitWhitespace};

use serde_json::{Map, Value};

use super::{Action, Call, Expectation, Plan, Probe, Settings, Step, Subject, Target, Trigger};

impl Settings {
    /// The settings that differ from the default, by name.
    pub fn changed(&self) -> Map<String, Value> {
        let fields = |settings: &Self| match serde_json::to_value(settings) {
            Ok(Value::Object(fields)) => fields,
            _ => Map::new(),
        };
        let default = fields(&Self::default());
        fields(self).into_iter().filter(|(name, value)| default.get(name) != Some(value)).collect()
    }

    /// The default settings, but for these.
    pub fn with(changed: Map<String, Value>) -> Result<Self, String> {
        let settings: Self = serde_json::from_value(Value::Object(changed)).map_err(|error| error.to_string())?;
        let Self { masters, socket_bytes, snapshot_every, append_entries, snapshot_chunk_bytes, .. } = settings;
        if !(1..=7).contains(&masters) {
            return Err("masters must be between 1 and 7".into());
        }
        if ![1, state::level::LEVEL.into()].contains(&settings.level) {
            return Err(format!("level must be 1 or {}", state::level::LEVEL));
        }
        if !settings.checks_invariants() && (settings.clients, settings.nodes, settings.level) != (0, 0, 1) {
            return Err("`invariants 0` needs an earlier `clients 0`, no nodes and level 1".into());
        }
        if [
            socket_bytes,
            snapshot_every,
            append_entries,
            snapshot_chunk_bytes,
            settings.waiting_writes,
            settings.log_bytes,
            settings.scrub_pause,
            settings.user_pause,
            settings.node_grace,
        ]
        .contains(&0)
        {
            return Err("limits must not be 0".into());
        }
        Ok(settings)
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.settings.changed().iter().try_for_each(|(name, value)| writeln!(out, "{name} {value}"))?;
        self.steps.iter().try_for_each(|step| writeln!(out, "{step}"))?;
        self.expectations.iter().try_for_each(|expectation| match expectation {
            Expectation::Reached(path) => writeln!(out, "expect reached {path}"),
            Expectation::Elections(count) => writeln!(out, "expect elections {count}"),
            Expectation::Installs(count) => writeln!(out, "expect installs {count}"),
            Expectation::Outage(time) => writeln!(out, "expect outage {time}"),
            Expectation::Probe(probe) => writeln!(out, "{probe}"),
        })
    }
}

impl fmt::Display for Probe {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { from, until, targets, subject, expected } = self;
        let time = if from == until { from.to_string() } else { format!("{from}..{until}") };
        let targets = targets.iter().map(Target::to_string).collect::<Vec<_>>().join(",");
        match subject {
            Subject::Property(property) => write!(out, "at {time} expect {property} of {targets} is {expected}"),
            Subject::Call { call, count, within } => {
                let count = if *count == 1 { String::new() } else { format!("{count}x ") };
                write!(out, "at {time} call {count}{call} on {targets} within {within} expect {expected}")
            }
        }
    }
}

impl fmt::Display for Call {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Write => out.write_str("write"),
            Self::FencedWrite(token) => write!(out, "fenced-write {token}"),
            Self::Repeat => out.write_str("repeat"),
            Self::Read => out.write_str("read"),
            Self::Transfer => out.write_str("transfer"),
            Self::Add { id, name } => write!(out, "add m{id} as m{name}"),
            Self::RepeatOf(id) => write!(out, "repeat-of m{id}"),
            Self::Recreate => out.write_str("recreate"),
            Self::WriteBytes(bytes) => write!(out, "write-bytes {bytes}"),
            Self::Compact(revision) => write!(out, "compact {revision}"),
            Self::Heartbeat => out.write_str("heartbeat"),
            Self::Suspect => out.write_str("suspect"),
            Self::RecordUsage => out.write_str("record-usage"),
            Self::ReadUsage => out.write_str("read-usage"),
            Self::Remove(id) => write!(out, "remove m{id}"),
            Self::RecordRemoval(id) => write!(out, "record-removal m{id}"),
        }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "at {} ", self.at)?;
        if let Some(Trigger { moment, of, after }) = self.trigger {
            write!(out, "on {moment} of {of} ")?;
            if after > 0 {
                write!(out, "after {after} ")?;
            }
        }
        out.write_str(&self.describe(self.targets.iter().map(Target::to_string)))
    }
}

impl Step {
    /// The action with its arguments, and with these words for its targets.
    pub fn describe(&self, targets: impl Iterator<Item = String>) -> String {
        let shape = self.action.shape();
        let value = shape.unit.map(|unit| format!("{}{unit}", self.value));
        let duration = shape.lasts.then(|| format!("for {}", self.duration));
        [self.action.to_string()].into_iter().chain(targets).chain(value).chain(duration).collect::<Vec<_>>().join(" ")
    }
}

impl fmt::Display for Target {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Master(number) => write!(out, "m{number}"),
            Self::Follower(number) => write!(out, "follower{number}"),
            Self::Leader => out.write_str("leader"),
            Self::It => out.write_str("it"),
            Self::Others => out.write_str("others"),
            Self::Running => out.write_str("running"),
            Self::All => out.write_str("all"),
        }
    }
}

impl FromStr for Target {
    type Err = String;

    fn from_str(word: &str) -> Result<Self, String> {
        let number = |prefix| word.strip_prefix(prefix)?.parse().ok().filter(|number| *number > 0);
        let plain = [Self::Leader, Self::It, Self::Others, Self::Running, Self::All];
        let plain = plain.into_iter().find(|one| one.to_string() == word);
        let target = plain.or(number("m").map(Self::Master)).or(number("follower").map(Self::Follower));
        target.ok_or_else(|| format!("`{word}` is not one of: m1, follower1, leader, it, others, running, all"))
    }
}

impl FromStr for Plan {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (mut plan, mut settings) = (Self::default(), Map::new());
        for (number, line) in (1..).zip(text.trim_start_matches('\u{feff}').lines()) {
            let mut words = Words(line.split('#').next().unwrap_or_default().split_whitespace().peekable());
            words.line(&mut plan, &mut settings).map_err(|error| format!("line {number}: {error}"))?;
        }
        Ok(plan)
    }
}

struct Words<'a>(Peekable<SplitWhitespace<'a>>);

impl Words<'_> {
    fn line(&mut self, plan: &mut Plan, settings: &mut Map<String, Value>) -> Result<(), String> {
        match self.0.next() {
            None => {}
            Some("at") if self.is_probe() => plan.expectations.push(Expectation::Probe(self.probe()?)),
            Some("at") => plan.steps.push(self.step()?),
            Some("expect") => plan.expectations.push(self.expectation()?),
            Some(name) => {
                settings.insert(name.into(), self.number("")?.into());
                plan.settings = Settings::with(settings.clone())?;
            }
        }
        self.0.next().map_or(Ok(()), |word| Err(format!("unexpected `{word}`")))
    }

    fn step(&mut self) -> Result<Step, String> {
        let at = self.number("")?;
        let trigger = if self.take("on") { Some(self.trigger()?) } else { None };
        let action: Action = self.parse("an action")?;
        let shape = action.shape();
        let targets = (0..shape.targets).map(|_| self.parse("a master")).collect::<Result<_, _>>()?;
        let value = shape.unit.map_or(Ok(0), |unit| self.number(unit))?;
        let duration = if shape.lasts { self.require("for")?.number("")? } else { 0 };
        Ok(Step { at, trigger, action, targets, value, duration })
    }

    fn trigger(&mut self) -> Result<Trigger, String> {
        let moment = self.parse("a moment")?;
        let of = self.require("of")?.parse("a master")?;
        Ok(Trigger { moment, of, after: if self.take("after") { self.number("")? } else { 0 } })
    }

    fn expectation(&mut self) -> Result<Expectation, String> {
        match self.0.next() {
            Some("reached") => self.parse("a path").map(Expectation::Reached),
            Some("elections") => self.number("").map(Expectation::Elections),
            Some("installs") => self.number("").map(Expectation::Installs),
            Some("outage") => self.number("").map(Expectation::Outage),
            _ => Err("expected `reached`, `elections`, `installs` or `outage`".into()),
        }
    }

    fn is_probe(&self) -> bool {
        matches!(self.0.clone().nth(1), Some("expect" | "call"))
    }

    fn probe(&mut self) -> Result<Probe, String> {
        let time = self.0.next().unwrap_or_default();
        let (from, until) = time.split_once("..").unwrap_or((time, time));
        let times = from.parse::<u32>().ok().zip(until.parse::<u32>().ok()).filter(|(from, until)| from <= until);
        let (from, until) = times.ok_or("expected a time such as 20 or 20..50")?;
        let (subject, targets) = if self.take("call") {
            let has_count = self.0.peek().is_some_and(|word| word.starts_with(|letter| matches!(letter, '1'..='9')));
            let count = if has_count { self.number("x")? } else { 1 };
            let (call, targets) = (self.call()?, self.require("on")?.targets()?);
            let within = self.require("within")?.number("")?;
            self.require("expect")?;
            (Subject::Call { call, count, within }, targets)
        } else {
            let property = self.require("expect")?.parse("a property")?;
            let targets = self.require("of")?.targets()?;
            self.require("is")?;
            (Subject::Property(property), targets)
        };
        self.0.peek().ok_or("expected a value")?;
        let expected = self.0.by_ref().collect::<Vec<_>>().join(" ");
        Ok(Probe { from: from.into(), until: until.into(), targets, subject, expected })
    }

    fn call(&mut self) -> Result<Call, String> {
        const CALLS: &str = "write, fenced-write, repeat, read, transfer, add, remove, record-removal, repeat-of, recreate, \
    write-bytes, compact, heartbeat, suspect, record-usage, read-usage";
        match self.0.next().unwrap_or_default() {
            "write" => Ok(Call::Write),
            "fenced-write" => self.number("").map(Call::FencedWrite),
            "repeat" => Ok(Call::Repeat),
            "read" => Ok(Call::Read),
            "transfer" => Ok(Call::Transfer),
            "add" => Ok(Call::Add { id: self.id()?, name: self.require("as")?.id()? }),
            "repeat-of" => self.id().map(Call::RepeatOf),
            "recreate" => Ok(Call::Recreate),
            "write-bytes" => self.number("").map(Call::WriteBytes),
            "compact" => self.number("").map(Call::Compact),
            "heartbeat" => Ok(Call::Heartbeat),
            "suspect" => Ok(Call::Suspect),
            "record-usage" => Ok(Call::RecordUsage),
            "read-usage" => Ok(Call::ReadUsage),
            "remove" => self.id().map(Call::Remove),
            "record-removal" => self.id().map(Call::RecordRemoval),
            word => Err(format!("`{word}` is not one of: {CALLS}")),
        }
    }

    fn targets(&mut self) -> Result<Vec<Target>, String> {
        self.0.next().ok_or("expected a master")?.split(',').map(str::parse).collect()
    }

    fn id(&mut self) -> Result<u64, String> {
        match self.parse("a master")? {
            Target::Master(number) => Ok(number as u64),
            _ => Err("expected a master by its number, such as m1".into()),
        }
    }

    fn take(&mut self, word: &str) -> bool {
        self.0.next_if_eq(&word).is_some()
    }

    fn require(&mut self, word: &str) -> Result<&mut Self, String> {
        if self.take(word) { Ok(self) } else { Err(format!("expected `{word}`")) }
    }

    fn parse<T: FromStr<Err = String>>(&mut self, what: &str) -> Result<T, String> {
        self.0.next().ok_or_else(|| format!("expected {what}"))?.parse()
    }

    fn number(&mut self, unit: &str) -> Result<u64, String> {
        let number = self.0.next().and_then(|word| word.strip_suffix(unit)?.parse::<u32>().ok());
        number.map(u64::from).ok_or_else(|| format!("expected a number such as 20{unit}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::{generate, generate_with_nodes};

    #[test]
    fn generated_plans_round_trip_through_their_text() {
        for plan in (0..300).flat_map(|seed| [generate(seed), generate_with_nodes(seed)]) {
            assert_eq!(plan.to_string().parse(), Ok(plan));
        }
    }

    #[test]
    fn probes_round_trip_through_their_text() {
        let calls = ["write", "3x fenced-write 2", "repeat", "read", "transfer", "add m4 as m2", "record-removal m1"];
        let calls = calls.map(|call| format!("at 5 call {call} on m1,leader within 9 expect Refused(*a b*) | ok\n"));
        let text = format!("{}at 0..7 expect term of running is 1..\n", calls.concat());
        assert_eq!(text.parse::<Plan>().unwrap().to_string(), text);
    }

    #[test]
    fn comments_blank_lines_and_windows_line_ends_are_ignored() {
        let plan: Plan = "\u{feff}# A comment.\r\n\r\nat 5  kill m1 for 9 # another\r\n".parse().unwrap();
        assert_eq!(plan.to_string(), "at 5 kill m1 for 9\n");
    }

    #[test]
    fn malformed_line_is_rejected_with_its_number() {
        for (line, reason) in [
            ("at 5 kill m1", "expected `for`"),
            ("at 5 kill m0 for 1", "`m0` is not one of"),
            ("at 5 explode m1", "`explode` is not one of: kill, "),
            ("at 5 delay m1 m2 30 for 1", "expected a number such as 20ms"),
            ("at 5 add m1", "unexpected `m1`"),
            ("at 9..5 expect term of m1 is 1", "expected a time"),
            ("at 5 expect mood of m1 is 1", "`mood` is not one of: role, "),
            ("at 5 expect term of m1 is", "expected a value"),
            ("at 5 call 0x write on m1 within 9 expect ok", "`0x` is not one of: write, "),
            ("at 5 call remove leader on m1 within 9 expect ok", "expected a master by its number"),
            ("mastrs 3", "unknown field `mastrs`"),
            ("masters 0", "masters must be"),
        ] {
            let error = format!("clients 1\n{line}").parse::<Plan>().unwrap_err();
            assert!(error.starts_with(&format!("line 2: {reason}")), "{error}");
        }
    }
}
