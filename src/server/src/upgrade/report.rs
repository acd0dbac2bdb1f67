//! The output of `isthmus upgrade check`.

use std::fmt::{self, Display};
use std::io::{self, Write};

use isthmus_broker::storage::FORMAT_VERSION;
use isthmus_upgrade::{Action, Notice};
use serde_json::{Value, json};

/// Each action with its heading and its name in JSON.
const ACTIONS: [(Action, &str, &str); 3] = [
    (Action::Pause, "Converted and paused", "paused"),
    (Action::Convert, "Converted", "converted"),
    (Action::Review, "To review", "review"),
];

const STOPPED_CLUSTER: &str = "This cluster cannot be upgraded node by node to this release. First \
    upgrade all its members to 0.5, or stop all nodes before you start one with this release.";

const PAUSES_IN_CLUSTER: &str = "Nothing that was checked prevents the upgrade. Nodes with 0.5 lead \
    for as long as they can, so that the pauses begin late. If retention becomes due during a pause, \
    the cluster switches to the new format without those nodes, and cannot roll back.";

#[derive(Default)]
pub(super) struct Report {
    pub(super) path: String,
    /// `None` for a definitions file.
    pub(super) format: Option<u32>,
    pub(super) is_cluster_member: bool,
    pub(super) needs_stopped_cluster: bool,
    /// Why the first start would be refused.
    pub(super) refusals: Vec<String>,
    pub(super) notices: Vec<Notice>,
    pub(super) behaviour_changes: Vec<&'static str>,
    pub(super) not_checked: Vec<String>,
}

impl Report {
    pub(super) fn print(&self, is_json: bool) {
        let text = if is_json { format!("{:#}", self.json()) } else { self.to_string() };
        writeln!(io::stdout(), "{text}").ok();
    }

    fn notices(&self, action: Action) -> Vec<&Notice> {
        let mut own = Vec::from_iter(self.notices.iter().filter(|it| it.action == action));
        own.sort_unstable();
        own
    }

    fn json(&self) -> Value {
        let mut json = json!({
            "path": self.path,
            "format": self.format,
            "cluster_member": self.is_cluster_member,
            "needs_stopped_cluster": self.needs_stopped_cluster,
            "refusals": self.refusals,
            "behaviour_changes": self.behaviour_changes,
            "not_checked": self.not_checked,
        });
        for (action, _, name) in ACTIONS {
            let notices = self.notices(action).into_iter();
            json[name] =
                notices.map(|it| json!({ "object": it.object, "detail": it.detail })).collect();
        }
        json
    }

    fn result(&self) -> &'static str {
        match self.format {
            _ if !self.refusals.is_empty() => "The first start with this release would be refused.",
            _ if self.needs_stopped_cluster => STOPPED_CLUSTER,
            None if self.notices.is_empty() => "An import converts nothing.",
            None => "An import converts the file as listed.",
            Some(FORMAT_VERSION) => "The data is already in this release's format.",
            Some(_) if self.is_cluster_member && !self.notices(Action::Pause).is_empty() => {
                PAUSES_IN_CLUSTER
            }
            Some(_) => "Nothing that was checked prevents the upgrade.",
        }
    }
}

impl Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.format {
            Some(format) => {
                let member = if self.is_cluster_member { ", cluster member" } else { "" };
                writeln!(f, "{}: data format {format}{member}", self.path)?;
            }
            None => writeln!(f, "{}: definitions file", self.path)?,
        }
        section(f, "Prevents the upgrade", &self.refusals)?;
        for (action, heading, _) in ACTIONS {
            section(f, heading, &self.notices(action))?;
        }
        section(f, "Changes in behaviour", &self.behaviour_changes)?;
        section(f, "Not checked", &self.not_checked)?;
        if self.needs_stopped_cluster && !self.refusals.is_empty() {
            write!(f, "\n{STOPPED_CLUSTER}")?;
        }
        write!(f, "\n{}", self.result())
    }
}

fn section(f: &mut fmt::Formatter<'_>, heading: &str, items: &[impl Display]) -> fmt::Result {
    if !items.is_empty() {
        writeln!(f, "\n{heading} ({})", items.len())?;
    }
    // Clients choose the names, which must not control the terminal.
    let printable = |text: String| text.replace(char::is_control, "\u{fffd}");
    items.iter().try_for_each(|item| writeln!(f, "  - {}", printable(item.to_string())))
}
