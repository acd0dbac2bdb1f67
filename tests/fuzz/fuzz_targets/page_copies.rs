//! Pages that refer to the bodies of another page, and the facts of fan-outs: no panic.
#![no_main]

use bytes::Bytes;
use isthmus_core::paging::{PageKey, PageReader};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| {
    let Some((len, data)) = data.split_first() else { return };
    let (source, page) = data.split_at(data.len().min((*len).into()));
    let own = PageKey::default();
    let mut fetch = |key| Ok(Bytes::copy_from_slice(if key == own { page } else { source }));
    if let Ok(content) = PageReader::default().read::<()>(own, &mut fetch) {
        assert_eq!(content.footprint(), content.compacted().footprint());
    }
});
