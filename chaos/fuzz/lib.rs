//! Fuzz targets for every decoder of bytes from outside: none may panic, hang or grow, and each result must have the
//! properties that its decoder promises.
//!
//! `make fuzz` searches for inputs with coverage; the tests here try the seed inputs and variations of them.

mod bodies;
mod compact_watches;
mod discovery;
mod headers;
mod id_tokens;
mod image_archives;
mod packages;
mod patches;
mod reviews;
mod texts;
mod wire;

/// One decoder of bytes that nobody vouches for.
pub struct Target {
    /// Its name, as `make fuzz` takes and shows it.
    pub name: &'static str,
    /// Inputs to start from.
    pub samples: &'static [&'static [u8]],
    /// Takes any bytes; panics when a promise is broken.
    pub run: fn(&[u8]),
}

/// All targets.
pub const TARGETS: &[Target] = &[
    Target { name: "json", samples: bodies::JSON, run: bodies::json },
    Target { name: "yaml", samples: bodies::YAML, run: bodies::yaml },
    Target { name: "protobuf", samples: bodies::PROTOBUF, run: bodies::protobuf },
    Target { name: "definition", samples: bodies::DEFINITION, run: bodies::definition },
    Target { name: "deletion", samples: bodies::DELETION, run: bodies::deletion },
    Target { name: "subresource", samples: bodies::SUBRESOURCE, run: bodies::subresource },
    Target { name: "json-patch", samples: patches::JSON, run: patches::json },
    Target { name: "merge-patch", samples: patches::MERGE, run: patches::merge },
    Target { name: "strategic-patch", samples: patches::STRATEGIC, run: patches::strategic },
    Target { name: "apply", samples: patches::APPLY, run: patches::apply },
    Target { name: "field-set", samples: patches::FIELD_SET, run: patches::field_set },
    Target { name: "selector", samples: texts::SELECTOR, run: texts::selector },
    Target { name: "quantity", samples: texts::QUANTITY, run: texts::quantity },
    Target { name: "time", samples: texts::TIME, run: texts::time },
    Target { name: "schedule", samples: texts::SCHEDULE, run: texts::schedule },
    Target { name: "json-path", samples: texts::JSON_PATH, run: texts::json_path },
    Target { name: "expression", samples: texts::EXPRESSION, run: texts::expression },
    Target { name: "dns-rules", samples: texts::DNS_RULES, run: texts::dns_rules },
    Target { name: "request", samples: texts::REQUEST, run: texts::request },
    Target { name: "headers", samples: headers::HEADERS, run: headers::headers },
    Target { name: "channels", samples: wire::CHANNELS, run: wire::channels },
    Target { name: "spdy", samples: wire::SPDY, run: wire::spdy },
    Target { name: "command", samples: wire::COMMAND, run: wire::command },
    Target { name: "snapshot", samples: wire::SNAPSHOT, run: wire::snapshot },
    Target { name: "refusal", samples: wire::REFUSAL, run: wire::refusal },
    Target { name: "token", samples: wire::TOKEN, run: wire::token },
    Target { name: "signing-request", samples: wire::SIGNING_REQUEST, run: wire::signing_request },
    Target { name: "image-archive", samples: image_archives::MEMBERS, run: image_archives::archive },
    Target { name: "package", samples: packages::EDITS, run: packages::package },
    Target { name: "admission-review", samples: reviews::ADMISSION, run: reviews::admission },
    Target { name: "conversion-review", samples: reviews::CONVERSION, run: reviews::conversion },
    Target { name: "discovery", samples: discovery::DISCOVERY, run: discovery::discovery },
    Target { name: "compact-event", samples: compact_watches::EVENTS, run: compact_watches::event },
    Target { name: "oidc-token", samples: id_tokens::TOKEN, run: id_tokens::token },
    Target { name: "oidc-claims", samples: id_tokens::CLAIMS, run: id_tokens::claims },
    Target { name: "oidc-key-set", samples: id_tokens::KEY_SET, run: id_tokens::key_set },
    Target { name: "oidc-discovery", samples: id_tokens::DISCOVERY, run: id_tokens::discovery },
    Target { name: "oidc-configuration", samples: id_tokens::CONFIGURATION, run: id_tokens::configuration },
];

/// The target of that name.
pub fn target(name: &str) -> Option<&'static Target> {
    TARGETS.iter().find(|target| target.name == name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    /// Changed samples that are tried of each; the search is left to `make fuzz`.
    const CHANGED: u64 = 150;

    /// A sample with some of its bytes changed, left out, doubled, or replaced by a piece of another sample.
    fn changed(samples: &[&[u8]], sample: &[u8], chance: &mut StdRng) -> Vec<u8> {
        let mut bytes = sample.to_vec();
        for _ in 0..chance.random_range(1..=4) {
            let from = chance.random_range(0..=bytes.len());
            let to = bytes.len().min(from + chance.random_range(0..16));
            match chance.random_range(0..4) {
                0 => bytes.iter_mut().take(to).skip(from).for_each(|byte| *byte = chance.random()),
                1 => drop(bytes.drain(from..to)),
                2 => {
                    let piece = bytes[from..to].to_vec();
                    bytes.splice(from..from, piece);
                }
                _ => {
                    let other = samples[chance.random_range(0..samples.len())];
                    let start = chance.random_range(0..=other.len());
                    let end = other.len().min(start + chance.random_range(0..64));
                    bytes.splice(from..to, other[start..end].iter().copied());
                }
            }
        }
        bytes
    }

    #[test]
    fn randomly_mutated_samples_cause_no_panic() {
        for target in TARGETS {
            for (number, sample) in (0..).zip(target.samples) {
                for seed in 0..CHANGED {
                    let bytes = changed(target.samples, sample, &mut StdRng::seed_from_u64(number * CHANGED + seed));
                    let tried = std::panic::catch_unwind(|| (target.run)(&bytes));
                    assert!(
                        tried.is_ok(),
                        "{}, sample {number}, seed {seed}: {:?}",
                        target.name,
                        bytes.escape_ascii().to_string()
                    );
                }
            }
        }
    }

    /// Each sample as it is, cut off everywhere, and with each byte turned over.
    #[test]
    fn truncated_and_bit_flipped_samples_cause_no_panic() {
        for target in TARGETS {
            assert!(!target.samples.is_empty(), "{} has nothing to start from", target.name);
            for sample in target.samples {
                (target.run)(sample);
                for at in 0..sample.len().min(400) {
                    (target.run)(&sample[..at]);
                    let mut bent = sample.to_vec();
                    bent[at] ^= 1 << (at % 8);
                    (target.run)(&bent);
                }
            }
        }
    }
}
