//! Password files: nothing breaks the parsers, and an accepted hash can be exported and read again.

#![no_main]

use isthmus_auth::{FilePassword, PasswordFile, PasswordHash};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|content: &str| {
    let _ = PasswordFile::detect(content);
    for format in [PasswordFile::Mosquitto, PasswordFile::Properties] {
        for (_, password) in format.read(content).unwrap_or_default() {
            if let FilePassword::Hash(hash) = password {
                assert_eq!(PasswordHash::read(&hash.text(), Some(hash.algorithm())), Ok(hash));
            }
        }
    }
});
