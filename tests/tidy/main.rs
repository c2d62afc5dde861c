//! Rules for the source code: which crate may use which library, import circles, the length of files, banned names.

mod links;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// Most lines of a source file.
const LINES_MAX: usize = 900;

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("the root of the checkout")
}

/// A file of the checkout.
fn read(path: impl AsRef<Path>) -> String {
    let path = root().join(path);
    fs::read_to_string(&path).unwrap_or_else(|error| panic!("failed to read {}: {error}", path.display()))
}

fn sources(folder: &Path, found: &mut Vec<PathBuf>) {
    let mut entries: Vec<PathBuf> =
        fs::read_dir(folder).expect("a folder").map(|entry| entry.expect("an entry").path()).collect();
    entries.sort();
    for path in entries {
        if path.is_dir() {
            sources(&path, found);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            found.push(path);
        }
    }
}

fn all_sources() -> Vec<PathBuf> {
    let mut found = Vec::new();
    for folder in ["src", "chaos", "tests"] {
        sources(&root().join(folder), &mut found);
    }
    assert!(found.len() > 100, "only {} files found: is this the checkout?", found.len());
    found
}

fn shown(path: &Path) -> String {
    path.strip_prefix(root()).expect("below the root").display().to_string()
}

#[test]
fn files_are_short() {
    let long: Vec<String> = all_sources()
        .iter()
        .map(|path| (shown(path), fs::read_to_string(path).unwrap().lines().count()))
        .filter(|(_, lines)| *lines > LINES_MAX)
        .map(|(path, lines)| format!("{path}: {lines} lines"))
        .collect();
    assert!(long.is_empty(), "{long:#?}");
}

#[test]
fn every_file_has_a_module_doc_comment() {
    let undocumented: Vec<String> = all_sources()
        .iter()
        .filter(|path| !fs::read_to_string(path).unwrap().starts_with("//!"))
        .map(|path| shown(path))
        .collect();
    assert!(undocumented.is_empty(), "these files have no //! comment: {undocumented:#?}");
}

#[test]
fn no_file_has_a_vague_name() {
    let banned = ["util", "utils", "common", "manager", "helpers", "misc"];
    let found: Vec<String> = all_sources()
        .iter()
        .filter(|path| {
            path.components().any(|part| banned.contains(&part.as_os_str().to_string_lossy().trim_end_matches(".rs")))
        })
        .map(|path| shown(path))
        .collect();
    assert!(found.is_empty(), "{found:#?}");
}

/// A crate uses only crates of lower levels, and some libraries are used by one crate only.
#[test]
fn crates_use_only_lower_levels() {
    let levels: BTreeMap<&str, u8> = [
        ("base", 0),
        ("objects", 0),
        ("usage", 0),
        ("floating", 0),
        ("pod_encryption", 0),
        ("dns_config", 0),
        ("state", 1),
        ("storage", 1),
        ("identity", 1),
        ("rbac", 1),
        ("schemas", 1),
        ("expressions", 1),
        ("fit", 1),
        ("policies", 1),
        ("network", 1),
        ("runtime", 1),
        ("spdy", 1),
        ("claims", 2),
        ("client", 2),
        ("store", 2),
        ("admission", 2),
        ("audit", 2),
        ("events", 3),
        ("policy_feed", 3),
        ("registry", 3),
        ("consensus", 3),
        ("pods", 3),
        ("explain", 3),
        ("dashboard", 4),
        ("pod_network", 4),
        ("volumes", 4),
        ("scheduler", 4),
        ("controllers", 4),
        ("apiserver", 4),
        ("agent", 5),
        ("simulation", 5),
        ("master", 6),
        ("hollow", 6),
        ("configuration", 7),
        ("node", 8),
    ]
    .into();
    let only_in = [("openraft", "consensus"), ("rocksdb", "storage"), ("bollard", "runtime")];
    for (name, level) in &levels {
        let manifest = fs::read_to_string(root().join("src").join(name).join("Cargo.toml")).unwrap();
        let dependencies = manifest.split("[dependencies]").nth(1).unwrap_or("").split("\n[").next().unwrap_or("");
        for dependency in dependencies.lines().filter_map(|line| line.split(['=', '.', ' ']).next()) {
            if let Some(other) = levels.get(dependency) {
                assert!(other < level, "{name} (level {level}) must not use {dependency} (level {other})");
            }
            for (library, user) in only_in {
                assert!(dependency != library || *name == user, "{name} must not use {library}: only {user} may");
            }
        }
    }
}

/// The files of a crate that import each other in a circle can only be understood, and moved, together.
#[test]
fn import_cycles_do_not_grow() {
    // Most files in one circle, by crate; the other crates have none.
    let allowed: BTreeMap<&str, usize> = [
        ("admission", 2),
        ("barque", 3),
        ("client", 2),
        ("consensus", 11),
        ("controllers", 2),
        ("expressions", 2),
        ("identity", 3),
        ("master", 2),
        ("objects", 3),
        ("runtime", 3),
        ("scheduler", 2),
        ("schemas", 3),
        ("spdy", 3),
        ("state", 3),
        ("storage", 7),
        ("volumes", 2),
    ]
    .into();
    let mut grown = Vec::new();
    for entry in fs::read_dir(root().join("src")).unwrap() {
        let folder = entry.unwrap().path();
        let name = folder.file_name().unwrap().to_string_lossy().into_owned();
        let circle = Modules::read(&folder).largest_circle();
        let most = allowed.get(name.as_str()).copied().unwrap_or(0);
        if circle.len() > most {
            grown.push(format!("{} files of {name} import each other: {circle:?}", circle.len()));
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
    fn largest_circle(&self) -> Vec<String> {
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
        let circle = |(name, others): (&String, &BTreeSet<String>)| -> Vec<String> {
            others.iter().filter(|other| reached[other.as_str()].contains(name)).cloned().collect()
        };
        reached.iter().map(circle).max_by_key(Vec::len).unwrap_or_default()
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

/// Other clusters on the machine may have nodes of the same names.
#[test]
fn the_tutorial_kills_only_what_belongs_to_its_cluster() {
    let page = fs::read_to_string(root().join("docs/tutorial.md")).expect("the tutorial");
    let commands: Vec<&str> = page.split("\n```").skip(1).step_by(2).flat_map(str::lines).collect();
    let with = |word: &str| commands.iter().filter(|line| line.contains(word)).collect::<Vec<_>>();
    let (docker, kills) = (with("docker "), with("kill -9"));
    assert!(!docker.is_empty() && !kills.is_empty(), "{commands:#?}");
    assert!(docker.iter().all(|line| line.contains("label=io.barque.cluster=$cluster")), "{docker:#?}");
    assert!(kills.iter().all(|line| line.contains("$(barque status ")), "{kills:#?}");
}

#[test]
fn no_test_is_switched_off() {
    // In two halves, so that this file does not contain them.
    let marks = [concat!("#[ig", "nore"), concat!("todo", "!("), concat!("unimple", "mented!(")];
    let found: Vec<String> = all_sources()
        .iter()
        .filter(|path| {
            let text = fs::read_to_string(path).unwrap();
            marks.iter().any(|mark| text.contains(mark))
        })
        .map(|path| shown(path))
        .collect();
    assert!(found.is_empty(), "{found:#?}");
}

/// The test code of every file but testkit and this one, by path. All of `chaos` counts.
fn test_code() -> Vec<(String, String)> {
    let of_file = |path: &PathBuf| {
        let (name, text) = (shown(path), fs::read_to_string(path).expect("a readable file"));
        let is_for_tests = |step: &str| step.ends_with("tests") || ["scenarios", "contract", "fake"].contains(&step);
        let is_whole = !name.starts_with("src/") || name.trim_end_matches(".rs").split('/').any(is_for_tests);
        let code = if is_whole {
            Some(text.as_str())
        } else {
            text.split_once("#[cfg(test)]\nmod tests {").map(|parts| parts.1)
        };
        Some((name, code?.to_owned()))
    };
    let is_checked = |(name, _): &(String, String)| !name.starts_with("tests/testkit/") && name != "tests/tidy/main.rs";
    all_sources().iter().filter_map(of_file).filter(is_checked).collect()
}

/// Each line for which `begins` holds, and the lines up to its closing brace without its indentation.
fn blocks(code: &str, begins: impl Fn(&str) -> bool) -> Vec<(&str, Vec<&str>)> {
    let lines: Vec<&str> = code.lines().collect();
    let mut found = Vec::new();
    for (at, line) in lines.iter().enumerate().filter(|(_, line)| begins(line.trim())) {
        let indent = line.len() - line.trim_start().len();
        let inner = lines[at + 1..].iter().map(|line| line.get(indent..).unwrap_or(""));
        found.push((line.trim(), inner.take_while(|line| !line.starts_with('}')).collect()));
    }
    found
}

/// The first lines of loops that pause between attempts. A loop that only ends by a flag or by the clock makes load.
fn polling_loops(code: &str) -> Vec<&str> {
    let loops = blocks(code, |line| (line.starts_with("while ") && line.ends_with('{')) || line.ends_with("loop {"));
    let polls = |(head, body): &(&str, Vec<&str>)| {
        let has = |words: &[&str]| body.iter().any(|line| words.iter().any(|word| line.contains(word)));
        let is_paced = ["stop", "done", "elapsed()", "Instant::now()"].iter().any(|word| head.contains(word));
        has(&["sleep(", "yield_now("]) && (!is_paced || has(&["return ", "return;", "break"]))
    };
    loops.into_iter().filter(polls).map(|(head, _)| head).collect()
}

/// The lines by which a test leaves its body or skips a case, and those that look for CI by themselves.
fn silent_skips(code: &str) -> Vec<&str> {
    let tests = blocks(code, |line| line == "#[test]" || line.starts_with("#[tokio::test"));
    // Deeper lines belong to tasks and closures.
    let outer = tests.into_iter().flat_map(|(_, body)| body).filter(|line| !line.starts_with("         "));
    let leaves =
        |line: &&str| ["return;", "else { return };", "else { continue };"].iter().any(|end| line.ends_with(end));
    let by_hand = |line: &&str| ["NOT RUN", "var(\"CI\")", "var_os(\"CI\")"].iter().any(|word| line.contains(word));
    outer.filter(leaves).chain(code.lines().filter(by_hand)).map(str::trim).collect()
}

/// What `find` finds in test code, but for one line in each of the `allowed` files.
fn in_test_code(find: fn(&str) -> Vec<&str>, allowed: &[&str]) -> Vec<String> {
    let mut found = Vec::new();
    for (name, code) in test_code() {
        let lines = find(&code);
        if lines.len() > usize::from(allowed.contains(&name.as_str())) {
            found.extend(lines.iter().map(|line| format!("{name}: {line}")));
        }
    }
    found
}

#[test]
fn tests_poll_with_testkit() {
    // Clients and faults that go on beside a test, and pause now and then.
    let allowed = [
        "chaos/campaign/mod.rs",
        "chaos/campaign/traffic.rs",
        "chaos/network/chart.rs",
        "tests/harness/serving.rs",
        "tests/api/behaviours/values.rs",
        "tests/docker/network/machines.rs",
    ];
    let found = in_test_code(polling_loops, &allowed);
    assert!(found.is_empty(), "use testkit's until, until_async or Wait: {found:#?}");
}

#[test]
fn no_test_passes_without_running() {
    // Each has a test that runs itself again as a child process.
    let allowed = ["src/worker/volumes/tests.rs", "src/base/telemetry.rs"];
    let found = in_test_code(silent_skips, &allowed);
    assert!(found.is_empty(), "use testkit's require!: {found:#?}");
}

/// Else it would fail in a CI that has no programs of earlier releases.
#[test]
fn the_makefile_names_every_test_that_runs_an_earlier_release() {
    let makefile = fs::read_to_string(root().join("Makefile")).unwrap();
    for (file, code) in test_code() {
        for (head, body) in blocks(&code, |line| line.starts_with("fn ") || line.starts_with("async fn ")) {
            if body.iter().any(|line| line.contains("require!") && line.contains("BARQUE_RELEASED")) {
                let name = head.split(['(', ' ']).skip_while(|word| *word != "fn").nth(1).unwrap();
                assert!(makefile.contains(&format!("test(={name})")), "{file}: add {name} to RELEASED_TESTS");
            }
        }
    }
}

#[test]
fn polling_loops_and_silent_skips_are_recognized() {
    let code = "
#[test]
fn sample() {
    let Some(cluster) = cluster() else { return };
    if !is_root() {
        return;
    }
    while !cluster.is_ready() {
        sleep(PAUSE);
    }
    spawn(|| {
        while !stop.load(Relaxed) {
            let Ok(()) = write() else { continue };
            sleep(PAUSE);
        }
    });
}";
    assert_eq!(polling_loops(code), ["while !cluster.is_ready() {"]);
    assert_eq!(silent_skips(code), ["let Some(cluster) = cluster() else { return };", "return;"]);
}
