//! Users that a plan adds, or must not leave in place.

use isthmus_auth::{HashCost, Hashing};

use crate::{Origin, Outcome, Plan};

/// The broker's default cost, with its highest limit on the length.
const COST: HashCost = HashCost {
    memory_kib: 19 * 1024,
    iterations: 2,
    lanes: 1,
    password_bytes_max: 1024,
    give_back: || {},
};

/// Hashes plain-text passwords.
pub(crate) fn hashing() -> Option<Hashing> {
    Hashing::new(COST).ok()
}

/// `name`, with a suffix if the source has such a user.
pub(crate) fn unused_name(name: &str, is_taken: impl Fn(&str) -> bool) -> String {
    let mut name = name.to_owned();
    while is_taken(&name) {
        name.push('_');
    }
    name
}

/// For a source without `guest`, whose well-known password would admit any local client.
pub(crate) fn turn_guest_off(plan: &mut Plan, origin: Origin, has_administrator: bool) {
    plan.set("auth.guest", false);
    if !has_administrator {
        let detail = "the plan has none, and guest is turned off. Commands on the broker's machine \
                      need no login; for the console, run `isthmus users create NAME --tags \
                      administrator` there";
        plan.note(Outcome::Changed, origin, "administrator", detail);
    }
}
