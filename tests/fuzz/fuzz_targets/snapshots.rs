//! The inventory, the plan and the page indexes of a snapshot: no panic, and no memory by a declared
//! size.
#![no_main]

#[path = "../../../src/broker/src/transfer/plan.rs"]
mod plan;

use bytes::Bytes;
use isthmus_core::paging::{IndexRef, PageKey};
use libfuzzer_sys::fuzz_target;
use plan::{Inventory, Plan};

fuzz_target!(|data: &[u8]| {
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
