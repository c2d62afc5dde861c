//! Relative links between the pages, and their anchors.

use std::path::PathBuf;

use crate::{read, root};

fn pages() -> Vec<PathBuf> {
    let entries = [root().to_owned(), root().join("docs"), root().join("docs/design")]
        .into_iter()
        .flat_map(|path| path.read_dir().expect("a directory"));
    let paths = entries.map(|entry| entry.expect("an entry").path());
    paths.filter(|path| path.extension().is_some_and(|extension| extension == "md")).collect()
}

/// The lines outside fenced code blocks.
fn prose(page: &str) -> impl Iterator<Item = &str> {
    page.split("\n```").step_by(2).flat_map(str::lines)
}

/// The targets of the links that have no scheme.
fn links(page: &str) -> Vec<&str> {
    let targets = prose(page).flat_map(|line| line.split("](").skip(1)).filter_map(|rest| rest.split(')').next());
    targets.filter(|target| !target.contains("://")).collect()
}

/// The anchors of the headings, as GitHub derives them.
fn anchors(page: &str) -> Vec<String> {
    let titles = prose(page).filter(|line| line.starts_with('#')).map(|line| line.trim_start_matches('#').trim());
    let is_kept = |letter: &char| letter.is_alphanumeric() || "-_".contains(*letter);
    titles.map(|title| title.to_lowercase().replace(' ', "-").chars().filter(is_kept).collect()).collect()
}

#[test]
fn links_and_anchors_resolve() {
    let mut broken = Vec::new();
    for path in pages() {
        for link in links(&read(&path)) {
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = if file.is_empty() { path.clone() } else { path.with_file_name(file) };
            if !target.exists() || (!anchor.is_empty() && !anchors(&read(&target)).iter().any(|it| it == anchor)) {
                broken.push(format!("{}: {link}", path.strip_prefix(root()).unwrap().display()));
            }
        }
    }
    assert!(broken.is_empty(), "broken links: {broken:#?}");
}

#[test]
fn the_readme_links_to_every_page() {
    for (index, dir) in [("README.md", "docs"), ("docs/design/README.md", "docs/design")] {
        let (index, dir) = (root().join(index), root().join(dir));
        let linked: Vec<PathBuf> = links(&read(&index)).iter().map(|link| index.with_file_name(link)).collect();
        let is_missing = |page: &PathBuf| page.parent() == Some(&dir) && *page != index && !linked.contains(page);
        let missing: Vec<PathBuf> = pages().into_iter().filter(is_missing).collect();
        assert!(missing.is_empty(), "add these pages to {}: {missing:#?}", index.display());
    }
}

#[test]
fn links_and_anchors_are_recognized() {
    let page = "# `barque up`, again\n[a](b.md#c) and [d](https://e)\n```sh\n# comment [f](g)\n```\n## IPv6\n[h](#i)\n";
    assert_eq!(links(page), ["b.md#c", "#i"]);
    assert_eq!(anchors(page), ["barque-up-again", "ipv6"]);
}
