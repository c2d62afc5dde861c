//! Delta encoding: bytes as their difference from similar bytes, the *base*.
//!
//! A delta is a sequence of steps. Each has literal bytes, preceded by their number, and then the start and the length of
//! a range of the base to copy. The numbers have 16 bits. Deltas exist only in memory, so this format may change.

/// The longest input: its offsets fit into the numbers of a step.
const INPUT_BYTES_MAX: usize = u16::MAX as usize;
/// A shorter match saves too little to pay for a step.
const COPY_BYTES_MIN: usize = 12;
/// Bytes are hashed and compared in words of this size.
const WORD_BYTES: usize = 8;
/// The size of [`WordIndex`], in bits of a hash: enough slots for the words of most pods.
const INDEX_BITS: u32 = 11;

/// Encodes `target`. `None` if the delta would be longer than `bytes_max`, or an input is too long.
pub(super) fn encode(base: &[u8], target: &[u8], bytes_max: usize) -> Option<Box<[u8]>> {
    if base.len() > INPUT_BYTES_MAX || target.len() > INPUT_BYTES_MAX {
        return None;
    }
    let index = WordIndex::of(base);
    let mut delta = Vec::with_capacity(bytes_max.min(target.len()));
    // Where the last step has ended, in the target and in the base.
    let mut target_end = 0;
    let mut base_end = 0;
    let mut at = 0;
    while at < target.len() {
        let literal = &target[target_end..at];
        if delta.len() + literal.len() > bytes_max {
            return None;
        }
        let rest = &target[at..];
        // Most differences, such as uids and times, replace as many bytes of the base as they have.
        let mut start = base.len().min(base_end + literal.len());
        let mut length = common_length(&base[start..], rest);
        if length < COPY_BYTES_MIN {
            start = index.guess(rest);
            length = common_length(&base[start..], rest);
        }
        if length < COPY_BYTES_MIN {
            at += 1;
            continue;
        }
        push_step(&mut delta, literal, start, length)?;
        at += length;
        target_end = at;
        base_end = start + length;
    }
    if target_end < target.len() {
        push_step(&mut delta, &target[target_end..], 0, 0)?;
    }
    // A copy, because an allocator may not free the rest of a buffer that shrinks.
    (delta.len() <= bytes_max).then(|| delta.as_slice().into())
}

/// Appends the bytes that [`encode`] has encoded with the same base. A delta that is damaged in memory gives other bytes,
/// as a damaged whole object has, so that a scrub can report it.
pub(super) fn decode<'a>(base: &'a [u8], mut delta: &'a [u8], out: &mut Vec<u8>) {
    while let Some((literal, copied)) = take_step(base, &mut delta) {
        out.extend_from_slice(literal);
        out.extend_from_slice(copied);
    }
}

/// The literal and the copied bytes of the next step; `None` at the end, or if the step is malformed.
fn take_step<'a>(base: &'a [u8], delta: &mut &'a [u8]) -> Option<(&'a [u8], &'a [u8])> {
    let literal_length = take_number(delta)?;
    let literal = delta.split_off(..literal_length)?;
    let start = take_number(delta)?;
    let length = take_number(delta)?;
    Some((literal, base.get(start..start + length)?))
}

fn push_step(delta: &mut Vec<u8>, literal: &[u8], start: usize, length: usize) -> Option<()> {
    push_number(delta, literal.len())?;
    delta.extend_from_slice(literal);
    push_number(delta, start)?;
    push_number(delta, length)
}

fn push_number(delta: &mut Vec<u8>, number: usize) -> Option<()> {
    delta.extend_from_slice(&u16::try_from(number).ok()?.to_le_bytes());
    Some(())
}

fn take_number(delta: &mut &[u8]) -> Option<usize> {
    let (number, rest) = delta.split_first_chunk()?;
    *delta = rest;
    Some(u16::from_le_bytes(*number).into())
}

/// The length of the longest common prefix.
fn common_length(left: &[u8], right: &[u8]) -> usize {
    let mut length = 0;
    while let Some(one) = word_at(left, length)
        && let Some(other) = word_at(right, length)
    {
        if one != other {
            return length + (one ^ other).trailing_zeros() as usize / 8;
        }
        length += WORD_BYTES;
    }
    length + left[length..].iter().zip(&right[length..]).take_while(|(one, other)| one == other).count()
}

fn word_at(bytes: &[u8], offset: usize) -> Option<u64> {
    Some(u64::from_le_bytes(*bytes.get(offset..)?.first_chunk()?))
}

/// The numbers of a base's words, by their hashes. Of words with equal hashes, the last is kept.
struct WordIndex([u16; 1 << INDEX_BITS]);

impl WordIndex {
    fn of(base: &[u8]) -> Self {
        let mut numbers = [0; 1 << INDEX_BITS];
        let (words, _) = base.as_chunks::<WORD_BYTES>();
        for (number, word) in (0..=u16::MAX).zip(words) {
            numbers[Self::slot(u64::from_le_bytes(*word))] = number;
        }
        Self(numbers)
    }

    /// An offset at which the base may continue like `bytes`.
    fn guess(&self, bytes: &[u8]) -> usize {
        word_at(bytes, 0).map_or(0, |word| usize::from(self.0[Self::slot(word)]) * WORD_BYTES)
    }

    /// Fibonacci hashing.
    fn slot(word: u64) -> usize {
        (word.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (u64::BITS - INDEX_BITS)) as usize
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    fn random_bytes(random: &mut StdRng, length: usize, letter_max: u8) -> Vec<u8> {
        (0..length).map(|_| random.random_range(0..=letter_max)).collect()
    }

    fn decoded(base: &[u8], delta: &[u8]) -> Vec<u8> {
        let mut out = Vec::new();
        decode(base, delta, &mut out);
        out
    }

    #[test]
    fn randomly_edited_bytes_are_decoded_exactly_and_respect_the_limit() {
        for seed in 0..2_000 {
            let mut random = StdRng::seed_from_u64(seed);
            // Few letters make many false matches.
            let letter_max = [0, 1, 3, 255][random.random_range(0..4)];
            let length = random.random_range(0..400);
            let base = random_bytes(&mut random, length, letter_max);
            let mut target = base.clone();
            for _ in 0..random.random_range(0..6) {
                let start = random.random_range(0..=target.len());
                let end = target.len().min(start + random.random_range(0..40));
                let length = random.random_range(0..40);
                target.splice(start..end, random_bytes(&mut random, length, letter_max));
                if random.random_ratio(1, 4) {
                    target.rotate_left(start);
                }
            }
            let delta = encode(&base, &target, usize::MAX).unwrap();
            assert_eq!(decoded(&base, &delta), target, "seed {seed}");
            assert_eq!(encode(&base, &target, delta.len()).as_ref(), Some(&delta), "seed {seed}");
            if let Some(too_few) = delta.len().checked_sub(1) {
                assert_eq!(encode(&base, &target, too_few), None, "seed {seed}");
            }
        }
    }

    #[test]
    fn delta_has_the_size_of_the_edits_even_if_they_shift_the_rest() {
        let mut random = StdRng::seed_from_u64(1);
        let base = random_bytes(&mut random, 5_000, 255);
        let mut target = base.clone();
        target.splice(4_000..4_010, *b"same count");
        target.drain(3_000..3_100);
        target.splice(1_000..1_000, *b"inserted");
        let delta = encode(&base, &target, usize::MAX).unwrap();
        assert!(delta.len() < 80, "{} bytes", delta.len());
    }

    #[test]
    fn damaged_delta_is_decoded_into_other_bytes() {
        let base = random_bytes(&mut StdRng::seed_from_u64(1), 200, 255);
        let target = [b"new", &base[..80], b"other", &base[100..]].concat();
        let delta = encode(&base, &target, usize::MAX).unwrap();
        for bit in 0..delta.len() * 8 {
            let mut damaged = delta.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert_ne!(decoded(&base, &damaged), target, "bit {bit}");
        }
    }

    #[test]
    fn inputs_are_encoded_up_to_the_longest_offset() {
        let mut random = StdRng::seed_from_u64(1);
        let too_long = random_bytes(&mut random, INPUT_BYTES_MAX + 1, 255);
        let longest = &too_long[1..];
        for base in [longest, &too_long[..INPUT_BYTES_MAX], &[]] {
            assert_eq!(decoded(base, &encode(base, longest, usize::MAX).unwrap()), longest);
        }
        assert_eq!(encode(longest, &too_long, usize::MAX), None);
        assert_eq!(encode(&too_long, longest, usize::MAX), None);
    }
}
