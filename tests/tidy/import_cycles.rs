//! Import cycles between the files of a crate.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use crate::layers::{Crate, crates};
use crate::sources;

/// The files of a crate that import each other in a cycle can only be understood, and moved, together.
#[test]
fn import_cycles_do_not_grow() {
    // Most files in one cycle, by crate; the other crates have none.
    let allowed: BTreeMap<&str, usize> = [
        ("admission", 2),
        ("client", 2),
        ("commands", 3),
        ("consensus", 11),
        ("controllers", 2),
        ("cel", 2),
        ("identity", 3),
        ("master", 2),
        ("objects", 3),
        ("runtime", 3),
        ("scheduler", 2),
        ("crd", 3),
        ("spdy", 3),
        ("state", 3),
        ("volumes", 2),
    ]
    .into();
    let mut grown = Vec::new();
    for Crate { name, dir: folder, .. } in crates() {
        let cycle = Modules::read(&folder).largest_cycle();
        let most = allowed.get(name.as_str()).copied().unwrap_or(0);
        if cycle.len() > most {
            grown.push(format!("{} files of {name} import each other: {cycle:?}", cycle.len()));
        }
    }
    assert!(grown.is_empty(), "{grown:#?}");
}

/// The modules of a crate by their paths, as `outbound::agent`; the path of the root is empty.
struct Modules(BTreeMap<String, Module>);

#[derive(Default)]
struct Module {
    /// Its code without comments, test items and re-exports.
    code: String,
    /// What a `lib.rs`, `main.rs` or `mod.rs` re-exports: the modules that define it, by name.
    exports: BTreeMap<String, String>,
}

impl Modules {
    fn read(folder: &Path) -> Self {
        let (mut files, mut tests, mut exports) = (Vec::new(), Vec::new(), Vec::new());
        sources(folder, &mut files);
        let mut modules = Self(BTreeMap::new());
        for file in files {
            let path = file.strip_prefix(folder).expect("below the folder").with_extension("");
            let mut steps: Vec<String> = path.iter().map(|step| step.to_string_lossy().into_owned()).collect();
            let may_export = steps.pop_if(|last| ["lib", "main", "mod"].contains(&last.as_str())).is_some();
            let name = steps.join("::");
            let (code, test_modules) = production_code(&fs::read_to_string(&file).expect("a readable file"));
            tests.extend(test_modules.iter().map(|test| join(&name, test)));
            let mut module = Module::default();
            for statement in code.split_inclusive(';') {
                match statement.trim_start().split_once(" use ") {
                    Some(("pub" | "pub(crate)" | "pub(super)", tree)) if may_export => {
                        exports.extend(paths_in(tree).into_iter().map(|path| (name.clone(), path)));
                    }
                    _ => module.code.push_str(statement),
                }
            }
            modules.0.insert(name, module);
        }
        modules.0.retain(|name, _| !tests.iter().any(|test| name == test || name.starts_with(&format!("{test}::"))));
        for (name, path) in exports {
            if let Some(target) = modules.absolute(&name, &path) {
                let defined_in = modules.split(&target).0.to_owned();
                let exported = path.rsplit("::").next().expect("a last step").to_owned();
                modules.0.entry(name).or_default().exports.insert(exported, defined_in);
            }
        }
        modules
    }

    /// The path from the root of the crate for a path in `module`; `None` for one into another crate.
    fn absolute(&self, module: &str, path: &str) -> Option<String> {
        if let Some(path) = path.strip_prefix("crate::") {
            return Some(path.to_owned());
        }
        let (mut base, mut rest) = (module, path);
        while let Some(path) = rest.strip_prefix("super::") {
            (base, rest) = (base.rsplit_once("::").map_or("", |(parent, _)| parent), path);
        }
        let child = path.split("::").next().expect("a first step");
        (rest != path || self.0.contains_key(&join(module, child))).then(|| join(base, rest))
    }

    /// The module in a path from the root, and the name after it; empty for the module as a whole.
    fn split<'a>(&self, path: &'a str) -> (&'a str, &'a str) {
        let mut module = path;
        while !module.is_empty() && !self.0.contains_key(module) {
            module = module.rsplit_once("::").map_or("", |(parent, _)| parent);
        }
        (module, path[module.len()..].trim_start_matches(':').split("::").next().expect("a first step"))
    }

    /// The modules that a module imports by paths that begin with `crate` or `super`. An import of a module as a whole
    /// includes its re-exports.
    fn imports(&self, importer: &str) -> BTreeSet<String> {
        let mut found = BTreeSet::new();
        let code = &self.0[importer].code;
        for (at, _) in code.match_indices("crate::").chain(code.match_indices("super::")) {
            if code[..at].ends_with(|before: char| is_name(before) || before == ':') {
                continue;
            }
            for path in paths_in(&code[at..]).iter().filter_map(|path| self.absolute(importer, path)) {
                let (module, name) = self.split(&path);
                let exports = &self.0[module].exports;
                found.insert(exports.get(name).cloned().unwrap_or_else(|| module.to_owned()));
                if name.is_empty() {
                    found.extend(exports.values().cloned());
                }
            }
        }
        found.remove(importer);
        found
    }

    /// The largest set of modules that all import each other, directly or through others of the set.
    fn largest_cycle(&self) -> Vec<String> {
        let imports: BTreeMap<String, BTreeSet<String>> =
            self.0.keys().map(|name| (name.clone(), self.imports(name))).collect();
        let mut reached: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for name in imports.keys() {
            let (mut found, mut open) = (BTreeSet::new(), vec![name.clone()]);
            while let Some(next) = open.pop() {
                for imported in &imports[&next] {
                    if found.insert(imported.clone()) {
                        open.push(imported.clone());
                    }
                }
            }
            reached.insert(name.clone(), found);
        }
        let cycle = |(name, others): (&String, &BTreeSet<String>)| -> Vec<String> {
            others.iter().filter(|other| reached[other.as_str()].contains(name)).cloned().collect()
        };
        reached.iter().map(cycle).max_by_key(Vec::len).unwrap_or_default()
    }
}

fn join(module: &str, name: &str) -> String {
    if module.is_empty() { name.to_owned() } else { format!("{module}::{name}") }
}

fn is_name(letter: char) -> bool {
    letter.is_alphanumeric() || letter == '_'
}

/// Source code without comments and test items, and the names of its test modules in files of their own.
fn production_code(text: &str) -> (String, Vec<String>) {
    let lines: Vec<&str> = text.lines().filter(|line| !line.trim_start().starts_with("//")).collect();
    let text = lines.join("\n");
    let mut parts = text.split("\n#[cfg(test)]\n");
    let (mut code, mut tests) = (parts.next().expect("a first part").to_owned(), Vec::new());
    for part in parts {
        let end = match (part.find(';'), part.find('{')) {
            (Some(semicolon), brace) if brace.is_none_or(|brace| semicolon < brace) => {
                tests.extend(part[..semicolon].rsplit_once("mod ").map(|(_, name)| name.to_owned()));
                semicolon + 1
            }
            _ => part.find("\n}").map_or(part.len(), |end| end + 2),
        };
        code.push_str(&part[end..]);
    }
    (code, tests)
}

/// All paths of the `use` tree at the start of a text, or the one path there.
fn paths_in(text: &str) -> Vec<String> {
    let mut found = Vec::new();
    read_tree(text, "", &mut found);
    found
}

/// Adds the paths of a tree to `found`, each behind `before`, and returns the text after the tree.
fn read_tree<'a>(text: &'a str, before: &str, found: &mut Vec<String>) -> &'a str {
    let text = text.trim_start();
    if let Some(mut rest) = text.strip_prefix('{') {
        loop {
            rest = rest.trim_start_matches([',', ' ', '\n']);
            match rest.strip_prefix('}') {
                Some(rest) => return rest,
                None if rest.is_empty() => return rest,
                None => rest = read_tree(rest, before, found),
            }
        }
    }
    let (name, rest) = text.split_at(text.find(|letter: char| !is_name(letter)).unwrap_or(text.len()));
    if name.is_empty() {
        // A glob.
        found.push(join(before, "*"));
        return text.get(1..).unwrap_or("");
    }
    let path = join(before, name);
    if let Some(rest) = rest.strip_prefix("::") {
        return read_tree(rest, &path, found);
    }
    found.push(path);
    rest.strip_prefix(" as ").map_or(rest, |alias| alias.trim_start_matches(is_name))
}
