//! The command lines of earlier releases go on working.

use super::{RELEASE_0_1_0, RELEASE_0_2_0, RELEASE_0_3_0, RELEASE_0_4_0};

#[test]
fn every_command_and_flag_of_an_earlier_release_still_exists() {
    for release in [RELEASE_0_1_0, RELEASE_0_2_0, RELEASE_0_3_0, RELEASE_0_4_0] {
        for line in std::fs::read_to_string(release.file("commands")).expect("a list").lines() {
            let (command, flags) = line.split_once(':').expect(line);
            let help = crate::deployed::barque(&command.split(' ').skip(1).chain(["-h"]).collect::<Vec<_>>());
            // Flags stand before their descriptions, which may name other flags.
            let listed = help.lines().map(str::trim).filter(|line| line.starts_with('-'));
            let known: Vec<&str> = listed.flat_map(|line| line.split([' ', ',', '[']).take(3)).collect();
            for flag in flags.split_whitespace() {
                assert!(known.contains(&flag), "{command} {flag} of release {} is gone", release.version);
            }
        }
    }
}
