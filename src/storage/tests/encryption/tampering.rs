//! Changes by somebody who knows the format and fixes the checksums, and changes by a failing disk.

use std::ops::Range;

use super::{Pages, encrypted, files, fill, open, read_all, write_pages};
use crate::common::shared;
use crc32c::{crc32c, crc32c_append};
use isthmus_storage::{
    Error, SimStorage, Storage,
    encryption::Mode,
    pages::PageFile,
    small,
    verify::{Severity, VerifyOptions, verify},
};

const SEGMENT: &str = "log-0000000000000001.seg";
const CHECKPOINT: &str = "checkpoint-00000000000000000002.ckp";
const PAGES: &str = "pages-00000000000000000001.pag";

/// The records of `fill`: three entries of 128 bytes, and a seal.
const RECORDS: [usize; 4] = [4096, 4224, 4352, 4480];

fn put(bytes: &mut [u8], at: usize, crc: u32) {
    bytes[at..at + 4].copy_from_slice(&crc.to_le_bytes());
}

fn len_at(bytes: &[u8], at: usize) -> usize {
    u32::from_le_bytes(*bytes[at..].first_chunk().unwrap()) as usize
}

fn fix_stamp(bytes: &mut [u8], at: usize) {
    put(bytes, at + 64, crc32c(&bytes[at..at + 64]));
}

fn fix_segment(bytes: &mut [u8]) {
    fix_stamp(bytes, 80);
    put(bytes, 4092, crc32c(&bytes[..4092]));
    let (seed, mut previous) = (crc32c(&bytes[16..32]), 0);
    for at in RECORDS {
        let payload = &bytes[at + 64..][..len_at(bytes, at + 8)];
        put(bytes, at + 12, crc32c_append(seed, payload));
        put(bytes, at + 16, previous);
        previous = crc32c_append(seed, &bytes[at + 4..at + 64]);
        put(bytes, at, previous);
    }
}

fn fix_header(header: &mut [u8]) -> u32 {
    let crc = crc32c_append(crc32c(&header[..12]), &header[16..]);
    put(header, 12, crc);
    crc
}

fn fix_checkpoint(bytes: &mut [u8]) {
    let seed = fix_header(&mut bytes[..40]);
    fix_stamp(bytes, 40);
    for at in [108, 206] {
        let end = at + 32 + len_at(bytes, at + 4) + 16;
        put(bytes, at, crc32c_append(seed, &bytes[at + 4..end]));
    }
}

fn fix_pages(bytes: &mut [u8]) {
    fix_header(&mut bytes[..32]);
    fix_stamp(bytes, 272);
    for at in [32, 112, 152, 232] {
        let seed = crc32c(&[&bytes[16..32], &(at as u64).to_le_bytes()].concat());
        if at < 232 {
            put(bytes, at + 12, crc32c_append(seed, &bytes[at + 40..][..len_at(bytes, at + 8)]));
        }
        put(bytes, at, crc32c_append(seed, &bytes[at + 4..at + 40]));
    }
}

fn directory() -> (SimStorage, Pages) {
    let sim = SimStorage::new(1);
    let pages = fill(&encrypted(&sim));
    (sim, pages)
}

fn changed(sim: &SimStorage, name: &str, change: impl FnOnce(&mut [u8])) -> SimStorage {
    let (copy, mut bytes) = (sim.fork(), sim.contents(name).unwrap());
    change(&mut bytes);
    assert!(copy.overwrite(name, 0, &bytes));
    copy
}

/// The damage that verifying finds: file and text.
fn damage(storage: &dyn Storage) -> Vec<(String, String)> {
    let mut found = Vec::new();
    let mut tell = |finding: &isthmus_storage::verify::Finding| {
        if finding.severity == Severity::Damage {
            found.push((finding.file.clone(), finding.what.clone()));
        }
    };
    verify(storage, &VerifyOptions::default(), &mut tell).unwrap();
    found
}

fn must_be_named(sim: &SimStorage, pages: &Pages, name: &str) {
    let found = damage(&open(sim, &[1], Mode::ReadOnly).unwrap());
    assert!(
        found.iter().any(|(file, what)| file == name && what.contains("tampered")),
        "{found:?}"
    );
    let refused = read_all(&encrypted(sim), pages).unwrap_err().to_string();
    assert!(refused.starts_with(name) && refused.contains("tampered"), "{refused}");
}

#[test]
fn changed_bytes_with_valid_checksums_are_named() {
    let (sim, pages) = directory();
    // Fields of headers, salts, texts, tags and nonces; also of the seal and of the empty blocks.
    let segment =
        [24..32, 56..64, 96..144, 4103..4104, 4116..4120, 4144..4152, 4160..4224, 4544..4572];
    let checkpoint = [24..40, 56..104, 140..206, 238..254];
    let page_file = [24..32, 56..112, 136..152, 288..336];
    type Fix = fn(&mut [u8]);
    let cases: [(&str, Fix, &[Range<usize>]); 3] = [
        (SEGMENT, fix_segment, &segment),
        (CHECKPOINT, fix_checkpoint, &checkpoint),
        (PAGES, fix_pages, &page_file),
    ];
    for (name, fix, ranges) in cases {
        assert!(files(&changed(&sim, name, fix)) == files(&sim), "{name} has another format");
        for at in ranges.iter().cloned().flatten() {
            let copy = changed(&sim, name, |bytes| {
                bytes[at] ^= 2;
                fix(bytes);
            });
            assert_eq!(damage(&copy), [], "without the key, byte {at} of {name} passes");
            must_be_named(&copy, &pages, name);
        }
    }
}

#[test]
fn swapped_records_and_pages_are_named() {
    let (sim, pages) = directory();
    let swap = |bytes: &mut [u8], first: usize, second: usize, len: usize| {
        (0..len).for_each(|n| bytes.swap(first + n, second + n));
    };
    let copy = changed(&sim, SEGMENT, |bytes| {
        swap(bytes, RECORDS[0] + 64, RECORDS[1] + 64, 64);
        fix_segment(bytes);
    });
    let before = files(&copy);
    must_be_named(&copy, &pages, SEGMENT);
    assert!(files(&copy) == before, "it was taken for a torn write");
    let copy = changed(&sim, PAGES, |bytes| {
        swap(bytes, 32 + 24, 152 + 24, 16 + 40);
        fix_pages(bytes);
    });
    must_be_named(&copy, &pages, PAGES);
}

#[test]
fn flipped_bits_are_damage_and_found_without_the_key() {
    let (sim, pages) = directory();
    for (name, range) in
        [(SEGMENT, 0..150), (SEGMENT, 4096..4480), (CHECKPOINT, 0..254), (PAGES, 0..340)]
    {
        for at in range {
            let copy = changed(&sim, name, |bytes| bytes[at] ^= 16);
            assert!(damage(&copy).iter().any(|(file, _)| file == name), "byte {at} of {name}");
            let refused = read_all(&encrypted(&copy), &pages).unwrap_err();
            let is_damage =
                matches!(&refused, Error::Corrupt { reason, .. } if !reason.contains("tamper"));
            assert!(is_damage, "byte {at} of {name}: {refused}");
        }
    }
}

#[test]
fn files_of_other_directories_are_refused() {
    let (sim, _) = directory();
    let storage = encrypted(&sim);
    write_pages(&shared(&sim), 2, &[40]).unwrap();
    let plain = PageFile::open(&storage, 2).unwrap_err().to_string();
    assert!(plain.contains("is not encrypted"), "{plain}");
    let (other, _) = directory();
    assert!(sim.overwrite(PAGES, 0, &other.contents(PAGES).unwrap()));
    assert!(matches!(PageFile::open(&storage, 1), Err(Error::UnknownKey { .. })));
    assert_eq!(damage(&storage).len(), 2);
}

#[test]
fn every_byte_of_the_keys_is_authenticated() {
    let (sim, _) = directory();
    let content = small::read(&sim, "KEYS").unwrap().unwrap();
    for at in 0..content.len() - 4 {
        let (copy, mut content) = (sim.fork(), content.clone());
        // In the flags, this would allow plain files.
        content[at] ^= 1;
        let stamp = content.len() - 68;
        fix_stamp(&mut content, stamp);
        ["KEYS", "KEYS.copy"].iter().for_each(|name| small::write(&copy, name, &content).unwrap());
        assert!(open(&copy, &[1], Mode::Encrypt).is_err(), "byte {at}");
    }
}
