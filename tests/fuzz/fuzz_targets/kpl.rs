//! Rekeying a KPL aggregate changes nothing but the hash keys of its records.

#![no_main]

use bytes::Bytes;
use isthmus_outbound::aws::kpl::{deaggregate, rekey};
use libfuzzer_sys::fuzz_target;
use md5::{Digest, Md5};

fuzz_target!(|message: &[u8]| {
    let data = Bytes::from([b"\xf3\x89\x9a\xc2", message, &Md5::digest(message)].concat());
    let Some(mut records) = deaggregate(&data) else { return assert_eq!(rekey(&data, "a"), None) };
    let Some(rekeyed) = rekey(&data, "a") else {
        assert!(records.iter().all(|it| it.partition_key == "a" && it.explicit_hash_key.is_none()));
        return;
    };
    for record in &mut records {
        record.explicit_hash_key = Some("16955237001963240173058271559858726497".into());
    }
    assert_eq!(deaggregate(&rekeyed), Some(records));
});
