//! Inclusive ranges of addresses or ports. nftables rejects overlapping ranges in a set.

use ipnet::IpNet;
use std::net::IpAddr;

/// The first and the last number.
pub(super) type Range = (u128, u128);

/// Sorts ranges and joins those that overlap or touch. Empty ranges are left out.
pub(super) fn merge(mut ranges: Vec<Range>) -> Vec<Range> {
    ranges.retain(|(first, last)| first <= last);
    ranges.sort_unstable();
    ranges.dedup_by(|next, kept| {
        let joins = next.0 <= kept.1.saturating_add(1);
        if joins {
            kept.1 = kept.1.max(next.1);
        }
        joins
    });
    ranges
}

/// The addresses of `cidr` that are in none of `except`. Exceptions of the other family are ignored.
pub(super) fn block(cidr: &IpNet, except: &[IpNet]) -> Vec<Range> {
    let (mut first, last) = span(cidr);
    let holes = except.iter().filter(|hole| hole.addr().is_ipv6() == cidr.addr().is_ipv6());
    let mut ranges = Vec::new();
    for hole in merge(holes.map(span).collect()) {
        if hole.1 < first || hole.0 > last {
            continue;
        }
        if hole.0 > first {
            ranges.push((first, hole.0 - 1));
        }
        if hole.1 >= last {
            return ranges;
        }
        first = hole.1 + 1;
    }
    ranges.push((first, last));
    ranges
}

fn span(cidr: &IpNet) -> Range {
    let number = |address| match address {
        IpAddr::V4(address) => u128::from(address.to_bits()),
        IpAddr::V6(address) => address.to_bits(),
    };
    (number(cidr.network()), number(cidr.broadcast()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overlapping_and_adjacent_ranges_are_merged() {
        let ranges = vec![(20, 30), (1, 5), (6, 6), (22, 23), (9, 8), (8, 8), (40, u128::MAX), (50, u128::MAX)];
        assert_eq!(merge(ranges), [(1, 6), (8, 8), (20, 30), (40, u128::MAX)]);
    }

    #[test]
    fn exceptions_are_cut_out_of_their_block() {
        let cases: [(&str, &[&str], &[Range]); 7] = [
            ("0.0.0.9/24", &[], &[(0, 255)]),
            ("0.0.0.0/24", &["0.0.0.16/28", "0.0.0.20/30"], &[(0, 15), (32, 255)]),
            ("0.0.0.0/24", &["0.0.0.255/32", "0.0.0.0/32"], &[(1, 254)]),
            ("0.0.1.0/24", &["0.0.0.0/25", "0.0.3.0/24", "::/0"], &[(256, 511)]),
            ("0.0.1.0/24", &["0.0.0.0/8"], &[]),
            ("::/0", &["8000::/1"], &[(0, u128::MAX >> 1)]),
            ("::/0", &["::/128"], &[(1, u128::MAX)]),
        ];
        for (cidr, except, expected) in cases {
            let except: Vec<IpNet> = except.iter().map(|text| text.parse().unwrap()).collect();
            assert_eq!(block(&cidr.parse().unwrap(), &except), expected, "{cidr} except {except:?}");
        }
    }
}
