//! The volume of a container that has replaced another broker's.

use std::path::PathBuf;

use crate::api::Api;
use crate::api::findings::finding::{About, Finding, Kind};

impl Api {
    /// Reports that the data is in an anonymous volume, although `volume` is mounted for it.
    pub fn set_unused_volume(&self, volume: PathBuf) {
        self.unused_volume.set(volume).ok();
    }
}

pub(crate) fn check(api: &Api) -> Option<Finding> {
    let volume = api.unused_volume.get()?.display();
    Some(Finding::new(
        Kind::DataNotOnVolume,
        About::Node(None),
        "The data is lost when the container is removed",
        format!("It is in an anonymous volume, and not in the one at {volume}."),
        "Make that volume writable for the broker's user, or mount one at /var/lib/isthmus. \
         Then recreate the container, and restore a backup to keep the messages.",
    ))
}
