//! The MD5 of a body, and of all bodies of a batch at once.
//!
//! Each step of MD5 (RFC 1321) waits for the one before, so one body leaves most of a processor idle.
//! Here the same step is done for every body, which the compiler turns into vector instructions: ten
//! bodies of 1 KiB take 6 instead of 22 µs.

use md5::{Digest, Md5};

/// Bodies at a time: the ten of a batch, in vectors of four.
const LANES: usize = 12;

const BLOCK: usize = 64;

/// A block in all lanes takes about as long as so many blocks one after the other.
const BLOCKS_PER_ROUND: usize = 3;

/// One number for each body.
type Lanes = [u32; LANES];

/// The state before the first block.
const START: [u32; 4] = [0x6745_2301, 0xefcd_ab89, 0x98ba_dcfe, 0x1032_5476];

/// What each step of each round adds: the table T of RFC 1321, section 3.4.
#[rustfmt::skip]
const SINES: [[u32; 16]; 4] = [
    [
        0xd76a_a478, 0xe8c7_b756, 0x2420_70db, 0xc1bd_ceee,
        0xf57c_0faf, 0x4787_c62a, 0xa830_4613, 0xfd46_9501,
        0x6980_98d8, 0x8b44_f7af, 0xffff_5bb1, 0x895c_d7be,
        0x6b90_1122, 0xfd98_7193, 0xa679_438e, 0x49b4_0821,
    ],
    [
        0xf61e_2562, 0xc040_b340, 0x265e_5a51, 0xe9b6_c7aa,
        0xd62f_105d, 0x0244_1453, 0xd8a1_e681, 0xe7d3_fbc8,
        0x21e1_cde6, 0xc337_07d6, 0xf4d5_0d87, 0x455a_14ed,
        0xa9e3_e905, 0xfcef_a3f8, 0x676f_02d9, 0x8d2a_4c8a,
    ],
    [
        0xfffa_3942, 0x8771_f681, 0x6d9d_6122, 0xfde5_380c,
        0xa4be_ea44, 0x4bde_cfa9, 0xf6bb_4b60, 0xbebf_bc70,
        0x289b_7ec6, 0xeaa1_27fa, 0xd4ef_3085, 0x0488_1d05,
        0xd9d4_d039, 0xe6db_99e5, 0x1fa2_7cf8, 0xc4ac_5665,
    ],
    [
        0xf429_2244, 0x432a_ff97, 0xab94_23a7, 0xfc93_a039,
        0x655b_59c3, 0x8f0c_cc92, 0xffef_f47d, 0x8584_5dd1,
        0x6fa8_7e4f, 0xfe2c_e6e0, 0xa301_4314, 0x4e08_11a1,
        0xf753_7e82, 0xbd3a_f235, 0x2ad7_d2bb, 0xeb86_d391,
    ],
];

/// The MD5 of a body.
pub(crate) fn md5_of(body: &[u8]) -> [u8; 16] {
    Md5::digest(body).into()
}

/// [`md5_of`] each body.
pub(crate) fn md5_of_each(bodies: &[&[u8]]) -> Vec<[u8; 16]> {
    let each = || bodies.iter().map(|body| block_count(body));
    let rounds = each().max().unwrap_or_default();
    if bodies.len() > LANES || each().sum::<usize>() <= rounds * BLOCKS_PER_ROUND {
        return bodies.iter().map(|body| md5_of(body)).collect();
    }
    let mut digests = vec![[0; 16]; bodies.len()];
    let (mut state, mut words) = (START.map(|word| [word; LANES]), [[0; LANES]; 16]);
    for round in 0..rounds {
        // The lane of a body that has ended goes on with old words, and nobody reads it.
        for (lane, body) in bodies.iter().enumerate().filter(|(_, body)| round < block_count(body))
        {
            for (word, bytes) in words.iter_mut().zip(block(body, round).as_chunks().0) {
                word[lane] = u32::from_le_bytes(*bytes);
            }
        }
        compress(&mut state, &words);
        for (lane, _) in each().enumerate().filter(|(_, count)| round + 1 == *count) {
            digests[lane]
                .copy_from_slice(state.map(|word| word[lane].to_le_bytes()).as_flattened());
        }
    }
    digests
}

/// A body is followed by the byte 0x80, zeros, and its length in eight bytes that end a block.
fn block_count(body: &[u8]) -> usize {
    (body.len() + 1 + 8).div_ceil(BLOCK)
}

/// One block of a body with what follows it.
fn block(body: &[u8], number: usize) -> [u8; BLOCK] {
    let rest = body.get(number * BLOCK..);
    if let Some(whole) = rest.and_then(<[u8]>::first_chunk) {
        return *whole;
    }
    let mut block = [0; BLOCK];
    if let Some(rest) = rest {
        block[..rest.len()].copy_from_slice(rest);
        block[rest.len()] = 0x80;
    }
    if number + 1 == block_count(body) {
        block[BLOCK - 8..].copy_from_slice(&(body.len() as u64 * 8).to_le_bytes());
    }
    block
}

/// Takes in one block of each body: the four rounds of RFC 1321, section 3.4.
fn compress(state: &mut [Lanes; 4], words: &[Lanes; 16]) {
    let mut new = *state;
    steps::<7, 12, 17, 22>(&mut new, &SINES[0], |i| &words[i], |x, y, z| z ^ (x & (y ^ z)));
    steps::<5, 9, 14, 20>(
        &mut new,
        &SINES[1],
        |i| &words[(5 * i + 1) % 16],
        |x, y, z| y ^ (z & (x ^ y)),
    );
    steps::<4, 11, 16, 23>(&mut new, &SINES[2], |i| &words[(3 * i + 5) % 16], |x, y, z| x ^ y ^ z);
    steps::<6, 10, 15, 21>(&mut new, &SINES[3], |i| &words[7 * i % 16], |x, y, z| y ^ (x | !z));
    for (old, new) in state.as_flattened_mut().iter_mut().zip(new.as_flattened()) {
        *old = old.wrapping_add(*new);
    }
}

/// The 16 steps of a round, which rotate by `A` to `D` bits in turns.
fn steps<'w, const A: u32, const B: u32, const C: u32, const D: u32>(
    [a, b, c, d]: &mut [Lanes; 4],
    sines: &[u32; 16],
    word: impl Fn(usize) -> &'w Lanes,
    mix: impl Fn(u32, u32, u32) -> u32 + Copy,
) {
    for i in [0, 4, 8, 12] {
        step::<A>(a, [b, c, d], word(i), sines[i], mix);
        step::<B>(d, [a, b, c], word(i + 1), sines[i + 1], mix);
        step::<C>(c, [d, a, b], word(i + 2), sines[i + 2], mix);
        step::<D>(b, [c, d, a], word(i + 3), sines[i + 3], mix);
    }
}

#[inline(always)]
fn step<const BITS: u32>(
    a: &mut Lanes,
    [b, c, d]: [&Lanes; 3],
    word: &Lanes,
    sine: u32,
    mix: impl Fn(u32, u32, u32) -> u32,
) {
    for lane in 0..LANES {
        let sum = a[lane].wrapping_add(word[lane]).wrapping_add(sine);
        let sum = sum.wrapping_add(mix(b[lane], c[lane], d[lane]));
        a[lane] = sum.rotate_left(BITS).wrapping_add(b[lane]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bodies_of_a_batch_have_the_digests_of_single_ones() {
        let bytes: Vec<u8> = (0..5_000_u32).map(|n| (n * n / 7) as u8).collect();
        // Every place at which a body can end in a block, beside bodies that end earlier and later.
        for (len, count) in (0..200).flat_map(|len| [0, 1, 4, 10, 12, 13].map(|count| (len, count)))
        {
            for more in [0, 1, 61, 300] {
                let body = |number: usize| &bytes[number..][..len + number * more];
                let bodies: Vec<&[u8]> = (0..count).map(body).collect();
                let expected: Vec<_> = bodies.iter().map(|body| md5_of(body)).collect();
                assert_eq!(md5_of_each(&bodies), expected, "{count} from {len} bytes, {more} more");
            }
        }
    }
}
