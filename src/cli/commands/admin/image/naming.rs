//! Decides which name gets which images of the sources. Pure.
//!
//! A name gets at most one image for each architecture. If the sources leave open which one, the import is refused, so that a
//! name never means an image by chance.

use std::collections::BTreeMap;

use image_archive::ArchivedImage;
use image_model::{Image, RESERVED_REGISTRY, Reference};
use objects::CompactSort;

/// An image, and where it was found.
#[derive(Debug, Clone, Copy)]
pub struct Candidate<'a> {
    /// The position of its source among all.
    pub source: usize,
    /// The image's source, as messages name it.
    pub label: &'a str,
    pub image: &'a ArchivedImage,
}

/// Names that get the same images.
#[derive(Debug)]
pub struct Binding<'a> {
    pub names: Vec<Reference>,
    /// One for each architecture.
    pub images: Vec<Candidate<'a>>,
}

impl Candidate<'_> {
    /// The image as the cluster records it.
    pub fn record(&self) -> Image {
        let image = self.image;
        Image { digest: image.digest.clone(), architecture: image.architecture.clone(), size_bytes: image.size_bytes() }
    }

    fn is_for_linux(&self) -> bool {
        self.image.os == "linux" && !self.image.architecture.is_empty()
    }

    /// Whether one name cannot mean both. Variants of an architecture are alternatives, but only within one source.
    fn conflicts_with(&self, other: &Candidate<'_>) -> bool {
        let are_variants = self.source == other.source && self.image.variant != other.image.variant;
        self.image.architecture == other.image.architecture && self.image.digest != other.image.digest && !are_variants
    }
}

/// Parses a name under which an image can be imported.
pub fn parse_name(text: &str) -> Result<Reference, String> {
    let name = text.parse::<Reference>().map_err(|error| error.to_string())?;
    if name.digest().is_some() {
        return Err(format!("{text} has a digest, which only a registry can assign: use a tag, as in app:1"));
    }
    if name.registry() == RESERVED_REGISTRY {
        return Err(format!("{text} is in {RESERVED_REGISTRY}, which is reserved for the nodes' own copies"));
    }
    Ok(name)
}

/// Binds the names in the sources, or else `chosen_names` if there are any.
pub fn bind<'a>(candidates: &[Candidate<'a>], chosen_names: &[Reference]) -> Result<Vec<Binding<'a>>, String> {
    let mut by_name: BTreeMap<Reference, Vec<Candidate<'a>>> = BTreeMap::new();
    let mut unnamed = Vec::new();
    for candidate in candidates {
        let names = if chosen_names.is_empty() { names_of(candidate.image) } else { Ok(chosen_names.to_vec()) };
        match names {
            Ok(names) => names.into_iter().for_each(|name| by_name.entry(name).or_default().push(*candidate)),
            Err(reason) => unnamed.push((candidate, reason)),
        }
    }
    // An archive may list an image once more, without its name.
    for (candidate, reason) in unnamed {
        if !by_name.values().flatten().any(|named| named.image.digest == candidate.image.digest) {
            return Err(describe_unnamed(candidate, &reason, candidates));
        }
    }

    let mut bindings: Vec<Binding<'a>> = Vec::new();
    for (name, candidates) in by_name {
        let images = choose_images(&name, &candidates)?;
        let is_same = |binding: &&mut Binding<'a>| {
            binding.images.iter().map(|it| &it.image.digest).eq(images.iter().map(|it| &it.image.digest))
        };
        match bindings.iter_mut().find(is_same) {
            Some(binding) => binding.names.push(name),
            None => bindings.push(Binding { names: vec![name], images }),
        }
    }
    Ok(bindings)
}

/// The usable names of an image, or the reason why it has none.
fn names_of(image: &ArchivedImage) -> Result<Vec<Reference>, String> {
    let mut names = Vec::new();
    let mut reason = match &image.bare_tag {
        Some(tag) => format!("it has only the tag {tag}"),
        None => "it has no tag".to_owned(),
    };
    for text in &image.names {
        match parse_name(text) {
            Ok(name) => names.push(name),
            Err(invalid) => reason = invalid,
        }
    }
    if names.is_empty() { Err(reason) } else { Ok(names) }
}

fn describe_unnamed(candidate: &Candidate<'_>, reason: &str, all: &[Candidate<'_>]) -> String {
    let image = candidate.image;
    let flag = format!("--name NAME:{}", image.bare_tag.as_deref().unwrap_or("TAG"));
    let is_another =
        |other: &Candidate<'_>| other.image.architecture == image.architecture && other.image.digest != image.digest;
    let remedy = if all.iter().any(is_another) {
        format!("Save it by its name, or import it by itself with {flag}")
    } else {
        format!("Add {flag}")
    };
    format!(
        "the image {} in {} has no name that pods could use: {reason}. {remedy}",
        image.digest.short(),
        candidate.label
    )
}

/// One Linux image for each architecture, in the order of their names.
fn choose_images<'a>(name: &Reference, candidates: &[Candidate<'a>]) -> Result<Vec<Candidate<'a>>, String> {
    let mut images: Vec<Candidate<'a>> = Vec::new();
    for candidate in candidates.iter().filter(|candidate| candidate.is_for_linux()) {
        let image = candidate.image;
        if images.iter().any(|earlier| earlier.conflicts_with(candidate)) {
            return Err(format!(
                "{name} would mean two different images for {}, of which one is {} in {}. Import each under a name of its \
                 own; --name applies to all images of the sources",
                image.architecture,
                image.digest.short(),
                candidate.label
            ));
        }
        images.push(*candidate);
    }
    images.compact_sort_by_key(|candidate| (candidate.image.architecture.clone(), candidate.image.variant.clone()));
    // The lowest variant runs on every processor of its architecture.
    images.dedup_by(|later, earlier| later.image.architecture == earlier.image.architecture);
    match candidates.first() {
        Some(Candidate { image, .. }) if images.is_empty() => Err(format!(
            "{name} is for the platform \"{}/{}\", but nodes run Linux: build it with `--platform linux/amd64`, or for the \
             architecture of your nodes",
            image.os, image.architecture
        )),
        _ => Ok(images),
    }
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;

    use testkit::images::TestImage;

    use super::*;

    /// Takes images as `SOURCE PLATFORM CONTENT NAME...`, and returns bindings as `NAMES=CONTENTS`.
    fn bound(lines: &[&str], chosen: &[&str]) -> Result<Vec<String>, String> {
        let mut found = Vec::new();
        for line in lines {
            let words: Vec<&str> = line.split(' ').collect();
            let platform: Vec<&str> = words[1].split('/').collect();
            let archive = TestImage::for_platform(platform[0], platform[1], words[2]).archive(&words[3..]);
            let mut image = image_archive::read_images(Cursor::new(archive)).unwrap().remove(0);
            image.variant = platform[2..].concat();
            found.push((words[0].parse().unwrap(), words[2], image));
        }
        let candidates: Vec<Candidate<'_>> =
            found.iter().map(|(source, label, image)| Candidate { source: *source, label, image }).collect();
        let chosen: Vec<Reference> = chosen.iter().map(|name| name.parse().unwrap()).collect();
        let describe = |binding: &Binding<'_>| {
            let names: Vec<String> = binding.names.iter().map(Reference::to_string).collect();
            let contents: Vec<&str> = binding.images.iter().map(|candidate| candidate.label).collect();
            format!("{}={}", names.join(","), contents.join(","))
        };
        Ok(bind(&candidates, &chosen)?.iter().map(describe).collect())
    }

    #[test]
    fn each_name_gets_one_image_for_each_architecture() {
        let cases: [(&[&str], &[&str], &[&str]); 7] = [
            (&["0 linux/amd64 x a:1 a:2", "0 linux/amd64 y b"], &[], &["a:1,a:2=x", "b:latest=y"]),
            (&["0 linux/amd64 x a:1", "1 linux/amd64 x docker.io/library/a:1"], &[], &["a:1=x"]),
            (&["0 linux/arm64 y a:1", "1 linux/amd64 x a:1", "1 windows/amd64 z a:1"], &[], &["a:1=x,y"]),
            (&["0 linux/amd64/v3 y a:1", "0 linux/amd64 x a:1"], &[], &["a:1=x"]),
            (&["0 linux/amd64 x", "0 linux/amd64 x a:1"], &[], &["a:1=x"]),
            (&["0 linux/amd64 x old:1", "1 linux/arm64 y"], &["a:1", "b:1"], &["a:1,b:1=x,y"]),
            (&["0 linux/amd64 x images.barque.invalid/copy:1 localhost/a:1"], &[], &["localhost/a:1=x"]),
        ];
        for (images, chosen, expected) in cases {
            assert_eq!(bound(images, chosen).unwrap(), expected, "{images:?}");
        }
    }

    #[test]
    fn missing_and_ambiguous_names_are_refused() {
        let by_digest = format!("0 linux/amd64 x a@sha256:{}", "0".repeat(64));
        let cases: [(&[&str], &[&str], &str); 8] = [
            (&["0 linux/amd64 x"], &[], "it has no tag. Add --name NAME:TAG"),
            (&["0 linux/amd64 x", "0 linux/amd64 y a:1"], &[], "import it by itself"),
            (&[&by_digest], &[], "has a digest"),
            (&["0 linux/amd64 x A:1"], &[], "is not an image name"),
            (&["0 linux/amd64 x a:1", "1 linux/amd64 y a:1"], &[], "two different images"),
            (&["0 linux/arm64/v8 x a:1", "1 linux/arm64 y a:1"], &[], "two different images"),
            (&["0 linux/amd64 x a:1", "0 linux/amd64 y b:1"], &["c:1"], "two different images"),
            (&["0 windows/amd64 x a:1"], &[], "nodes run Linux"),
        ];
        for (images, chosen, words) in cases {
            let message = bound(images, chosen).unwrap_err();
            assert!(message.contains(words), "{images:?}: {message}");
        }
    }
}
