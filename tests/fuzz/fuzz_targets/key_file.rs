//! The file of master keys over any bytes: no panic, no key in an error, and later lines never
//! replace the first key.
#![no_main]

use isthmus_server::key_names;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: &[u8]| {
    drop(key_names(input));
    let first = format!("{}\n", "0a".repeat(32));
    match key_names(&[first.as_bytes(), input].concat()) {
        Ok(names) => assert_eq!(Ok(names[..1].to_vec()), key_names(first.as_bytes())),
        Err(error) => assert!(!error.contains("0a0a"), "{error}"),
    }
});
