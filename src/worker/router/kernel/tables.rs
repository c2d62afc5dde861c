//! One table of nftables: brought from what was applied to what is wanted, and put back when somebody has removed it.
//!
//! Listing a large table takes long. So each has two marks. The map `applied` leads to an empty chain whose name holds a digest
//! of the content: an element, so that it changes with others in one transaction. A rule leads to another empty chain. Whether
//! both chains are in use tells whether the table is there with its rules, and whether it is the right one.
//!
//! Rules are text for `nft -f -`, which is atomic and readable in logs. The libraries for netlink or JSON lack features
//! that whole tables need, or run `nft` themselves.

use super::Error;
use super::elements::{Connection, ELEMENTS_MAX};
use super::names::hex;
use super::programs::{nft, run};
use crate::rules::{ElementGroup, Key, Rules, Value};
use sha2::{Digest, Sha256};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

/// The mark while changes are made: after a crash the table counts as unknown.
const CHANGING: &str = "changing";
/// The mark of a table of which nothing is known; no table has it.
const UNKNOWN: &str = "unknown";

/// The end of the name of the chain that a rule leads to.
const RULES: &str = "rules";
/// The map with the mark, and its only key; also the chain with the rule.
const MARK: &str = "applied";
const MARK_KEY: Key = Key::Address(std::net::IpAddr::V4(Ipv4Addr::UNSPECIFIED));

/// A table and what is known of it.
pub(super) struct Table {
    /// The network namespace; `None` is the host's.
    namespace: Option<PathBuf>,
    /// Its family: `ip` or `ip6`.
    family: &'static str,
    name: String,
    applied: Option<Applied>,
    /// For changes of elements; `None` before the first and after an error.
    connection: Option<Connection>,
}

struct Applied {
    rules: Rules,
    mark: String,
    /// The last digest that was a mark. Its chain is still there.
    digest: String,
}

/// What was done to a table.
pub(super) enum Change {
    /// It was right.
    Nothing,
    /// It had these rules and was changed by the difference.
    From(Rules),
    /// It was recreated; what it had is unknown.
    Whole,
}

impl Table {
    pub fn new(namespace: Option<PathBuf>, family: &'static str, name: &str) -> Self {
        Self { namespace, family, name: name.to_owned(), applied: None, connection: None }
    }

    /// Brings the table to `rules`. After an error the next call recreates it.
    pub async fn apply(&mut self, rules: &Rules) -> Result<Change, Error> {
        let unknown = Applied { rules: rules.clone(), mark: UNKNOWN.to_owned(), digest: UNKNOWN.to_owned() };
        let old = self.applied.replace(unknown);
        let ((mark, digest), change) = match old.filter(|old| old.mark != UNKNOWN) {
            Some(old) => match self.step(&old, rules).await {
                Ok(mark) => ((mark, old.digest), Change::From(old.rules)),
                Err(error) => {
                    tracing::warn!(table = self.name, %error, "a change of the rules failed: recreating the table");
                    self.connection = None;
                    (self.create(rules).await?, Change::From(old.rules))
                }
            },
            None => {
                let mark = digest(rules);
                match self.has(&mark).await? {
                    true => ((mark.clone(), mark), Change::Nothing),
                    false => (self.create(rules).await?, Change::Whole),
                }
            }
        };
        self.applied = Some(Applied { rules: rules.clone(), mark, digest });
        Ok(change)
    }

    /// Recreates the table if somebody has removed it or its rules; says whether that was so. After an error of [`Table::apply`]
    /// only the next call of that knows which connections are to be forgotten.
    pub async fn repair(&mut self) -> Result<bool, Error> {
        let known = self.applied.as_ref().filter(|applied| applied.mark != UNKNOWN);
        let Some(Applied { rules, mark, digest: last }) = known else { return Ok(false) };
        let ((mark, digest), repaired) = if !self.has(mark).await? {
            (self.create(rules).await?, true)
        } else if mark == CHANGING {
            // Not at every change: the digest of a large table takes longer than a change does.
            let new = digest(rules);
            let (family, name) = (self.family, &self.name);
            let mut text = self.add_chain(&new) + &self.exchange(CHANGING, &new);
            if *last != new {
                text += &format!("delete chain {family} {name} applied-{last}\n");
            }
            match nft(self.namespace.as_deref(), &text).await {
                Ok(()) => ((new.clone(), new), false),
                // It is not the table that it was, such as one that somebody has restored.
                Err(_) => (self.create(rules).await?, true),
            }
        } else {
            return Ok(false);
        };
        if let Some(applied) = &mut self.applied {
            (applied.mark, applied.digest) = (mark, digest);
        }
        Ok(repaired)
    }

    /// Carries out the difference; returns the new mark.
    async fn step(&mut self, old: &Applied, rules: &Rules) -> Result<String, Error> {
        if let Some(steps) = old.rules.element_steps(rules, ELEMENTS_MAX) {
            return self.change_elements(old, steps).await;
        }
        let mut steps = old.rules.steps(rules);
        let Some(first) = steps.first_mut() else { return Ok(old.mark.clone()) };
        if old.mark != CHANGING {
            first.push('\n');
            first.push_str(&self.exchange(&old.mark, CHANGING));
        }
        for step in &steps {
            nft(self.namespace.as_deref(), step).await?;
        }
        Ok(CHANGING.to_owned())
    }

    /// Changes elements, each step in one transaction.
    async fn change_elements(&mut self, old: &Applied, mut steps: Vec<Vec<ElementGroup<'_>>>) -> Result<String, Error> {
        let Some(first) = steps.first_mut() else { return Ok(old.mark.clone()) };
        let marks = [&old.mark, CHANGING].map(|mark| Value::Goto(format!("applied-{mark}").into()));
        if old.mark != CHANGING {
            // Adding what is there changes nothing. In a table that somebody has restored it fails, and the table is recreated.
            for (adds, mark) in [(true, &marks[0]), (false, &marks[0]), (true, &marks[1])] {
                first.push(ElementGroup { set: MARK, adds, elements: vec![(MARK_KEY, mark)] });
            }
        }
        let connection = match &self.connection {
            Some(connection) => connection.clone(),
            None => {
                let new = Connection::open(self.namespace.as_deref(), self.family).await?;
                self.connection.insert(new).clone()
            }
        };
        for step in &steps {
            connection.change(&self.name, step).await?;
        }
        Ok(CHANGING.to_owned())
    }

    /// Makes the table; returns its mark and its digest.
    async fn create(&self, rules: &Rules) -> Result<(String, String), Error> {
        let mark = digest(rules);
        let Self { family, name, .. } = self;
        let chains = [&*mark, CHANGING, RULES].map(|chain| self.add_chain(chain)).concat();
        let rule = format!("add chain {family} {name} {MARK}\nadd rule {family} {name} {MARK} jump applied-{RULES}\n");
        let map = format!("add map {family} {name} {MARK} {{ type ipv4_addr : verdict; }}");
        let text = format!("{}\n{chains}{rule}{map}\n{}", rules.create(), self.element("add", &mark));
        nft(self.namespace.as_deref(), &text).await?;
        Ok((mark.clone(), mark))
    }

    /// Whether the table has a mark, and its rules.
    async fn has(&self, mark: &str) -> Result<bool, Error> {
        let [mark, rules] = [mark, RULES].map(|chain| format!("applied-{chain}"));
        in_use(self.namespace.as_deref(), self.family, &self.name, &[mark.as_str(), rules.as_str()]).await
    }

    fn add_chain(&self, mark: &str) -> String {
        format!("add chain {} {} applied-{mark}\n", self.family, self.name)
    }

    fn element(&self, verb: &str, mark: &str) -> String {
        let Self { family, name, .. } = self;
        format!("{verb} element {family} {name} {MARK} {{ {MARK_KEY} : goto applied-{mark} }}\n")
    }

    fn exchange(&self, old: &str, new: &str) -> String {
        self.element("add", old) + &self.element("delete", old) + &self.element("add", new)
    }
}

/// Whether all these chains exist and are in use. Only a dry run: a chain in use cannot be deleted.
pub(super) async fn in_use(
    namespace: Option<&Path>,
    family: &str,
    table: &str,
    chains: &[&str],
) -> Result<bool, Error> {
    let text: String = chains.iter().map(|chain| format!("delete chain {family} {table} {chain}\n")).collect();
    let output = run("nft", &["-c", "-f", "-"], namespace, &text).await?;
    Ok(!output.status.success()
        && String::from_utf8_lossy(&output.stderr).matches("resource busy").count() == chains.len())
}

/// The text that removes a table, whether it is there or not.
pub(super) fn removal(family: &str, name: &str) -> String {
    format!("add table {family} {name}\ndelete table {family} {name}\n")
}

fn digest(rules: &Rules) -> String {
    hex(&Sha256::digest(rules.create())[..8])
}
