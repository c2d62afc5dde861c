//! The result of the type check, which the evaluator and the cost estimate read.

use std::collections::{BTreeSet, HashMap};

use regex::Regex;

use crate::types::DeclType;

/// A tree that passed the type check.
#[derive(Debug, Default)]
pub(crate) struct Checked {
    /// The type of each node.
    pub types: Vec<DeclType>,
    /// What a name, or the name of a call, refers to where the tree alone does not say; by node.
    pub references: HashMap<usize, Reference>,
    /// Variables of the environment that the expression mentions.
    pub uses: BTreeSet<String>,
    /// The regular expressions that are literals, compiled once.
    pub regexes: HashMap<String, Regex>,
    /// Whether each node is constant.
    pub constant: Vec<bool>,
}

#[derive(Debug, Clone)]
pub(crate) enum Reference {
    /// A variable of the environment whose name is spelled with dots.
    Variable(String),
    /// A function without target whose name is spelled with dots.
    Function(String),
    /// A type as a value.
    Type(&'static str),
}
