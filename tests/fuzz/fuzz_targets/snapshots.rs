//! The inventory, the plan and the page indexes of a snapshot, its calendar, and a member's small
//! files: no panic, and no memory by a declared size.
#![no_main]

#[path = "../../../src/broker/src/transfer/plan.rs"]
mod plan;

#[allow(dead_code)] // only the decoders are used
#[path = "../../../src/server/src/cluster/identity.rs"]
mod identity;

#[path = "../../../src/broker/src/member/repair/position.rs"]
mod position;

use bytes::Bytes;
use isthmus_cluster::peer::ClusterId;
use isthmus_core::paging::{IndexRef, PageKey};
use isthmus_core::{Fact, codec};
use isthmus_storage::{SimStorage, quarantine, small};
use libfuzzer_sys::fuzz_target;
use plan::{Inventory, Plan};
use position::Position;

/// Reads `content` as each of the files, with a valid checksum.
fn member_files(content: &[u8]) -> isthmus_storage::Result<()> {
    let disk = SimStorage::new(1);
    for name in ["MEMBER", "PREDECESSOR", "cluster-position", "vote-floor"] {
        small::write(&disk, name, content)?;
    }
    drop(identity::load(&disk));
    let own = ClusterId(content.first_chunk::<16>().copied().unwrap_or_default());
    assert_eq!(identity::load_predecessor(&disk, own)?.is_some(), content.len() == 32);
    assert!(!matches!(quarantine::vote_floor(&disk), Ok(None)), "a floor was ignored");
    let found = position::load(&disk)?;
    assert_ne!(found, Position::Alone);
    if found != Position::Unreadable {
        position::save(&disk, &found)?;
        assert_eq!(position::load(&disk)?, found);
    }
    Ok(())
}

fn calendars(data: &[u8]) {
    let Ok(entry) = codec::decode(&Bytes::copy_from_slice(data)) else { return };
    for fact in &entry.facts {
        if let Fact::Calendar(calendar) = fact {
            std::hint::black_box(calendar.to_log(calendar.to_unix(entry.time)));
        }
    }
}

fuzz_target!(|data: &[u8]| {
    member_files(&data[..data.len().min(1024)]).expect("the disk has no faults");
    calendars(data);
    if let Ok(inventory) = Inventory::decode(&mut &data[..]) {
        let again = Inventory::decode(&mut &inventory.encode()[..]).expect("it was encoded");
        assert_eq!((again.applied, again.files), (inventory.applied, inventory.files));
    }
    if let Ok(plan) = Plan::decode(&mut &data[..]) {
        let again = Plan::decode(&mut &plan.encode()[..]).expect("it was encoded");
        assert_eq!((again.reused, again.omitted), (plan.reused, plan.omitted));
    }
    if let [start, end, content @ ..] = data {
        let unchanged = std::iter::once(u32::from(*start)..u32::from(*end)).collect();
        let index = IndexRef { key: PageKey::default(), as_of: 1, unchanged };
        drop(index.resolve(&Bytes::copy_from_slice(content)));
    }
});
