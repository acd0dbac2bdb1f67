//! `mosquitto.db`: nothing breaks the parser, and a file without its last byte is refused.

#![no_main]

use isthmus_mqtt::codec::Properties;
use isthmus_mqtt::mosquitto_db::{Database, Error};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|content: &[u8]| {
    let _ = Database::read(content);
    for format in [5, 6] {
        let file = [&b"\x00\xB5\x00mosquitto db\0\0\0\0\0\0\0"[..], &[format], content].concat();
        let Ok(database) = Database::read(&file) else { continue };
        let queued = database.sessions.values().flat_map(|session| &session.messages);
        for message in queued.map(|(_, message)| message).chain(&database.retained) {
            let _ = Properties::of_publish(message.properties);
        }
        assert!(matches!(Database::read(&file[..file.len() - 1]), Err(Error::Truncated(_))));
    }
});
