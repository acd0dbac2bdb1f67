//! OpenWire: no bytes break a session, before or after its login, and what it stores can be read,
//! converted and delivered.

#![no_main]

#[path = "../../../protocols/openwire/tests/rig.rs"]
mod rig;

use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| {
    let Some((&choice, mut rest)) = data.split_first() else { return };
    let mut rig = rig::Rig::new();
    rig.converts = choice >= 0x80;
    let version = choice % 13;
    if version == 0 {
        rig.feed(rest);
        return;
    }
    rig.feed(&rig::login(version));
    // One byte of length for each frame, so that most mutations reach the commands.
    while let Some((&len, after)) = rest.split_first()
        && let Some((frame, after)) = after.split_at_checked(len.into())
    {
        rig.feed(&[&[0, 0, 0, len], frame].concat());
        rest = after;
    }
});
