//! `[source]`: another broker's configuration to start from.

use std::path::PathBuf;

use isthmus_migrate::Kind;

use super::checks::empty_or;
use super::declare::settings;

settings! {
    /// Starting from another broker's configuration. See docs/guides/replacing-a-broker.md.
    struct Source in "source" {
        /// A file or folder that `isthmus migrate plan` reads, or `serve --from`. It is planned at
        /// every start, and your own settings override the plan's. A data directory then needs its
        /// source, until you start it with "none".
        path: PathBuf = "";
        /// activemq, artemis, rabbitmq, mosquitto or elasticmq; empty to detect it.
        kind: String = "", check(|kind| empty_or(kind, |kind| kind.parse::<Kind>().map(drop)));
        /// Starts even if that allows more than the source does.
        accept_wider_access: bool = false;
        /// Starts even if manual or unsupported items may affect messages.
        accept_manual_items: bool = false;
    }
}
