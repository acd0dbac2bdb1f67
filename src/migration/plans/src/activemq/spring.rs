//! The values that Spring's placeholder configurers provide.

use crate::jms::placeholders::Placeholders;
use crate::jms::xml::Node;
use crate::jms::{list, load};
use crate::{Error, Files, Outcome, Plan};

pub(super) fn placeholders<'a>(
    root: &Node,
    files: &'a Files<'a>,
    plan: &mut Plan,
) -> Result<Placeholders<'a>, Error> {
    let mut placeholders = Placeholders::new(files);
    // The first configurer that has a name resolves it.
    for configurer in Vec::from_iter(root.elements().filter(|it| is_configurer(it))).iter().rev() {
        let nodes = configurer.cover().descendants();
        for entry in nodes.iter().filter(|node| node.name == "prop") {
            let key = entry.peek("key").map(|key| (key.text.clone(), entry.text.clone()));
            placeholders.properties.extend(key);
        }
        let locations = locations(configurer);
        if locations.is_empty() {
            let detail = "The plan does not read the environment: give such values with --var.";
            configurer.note(plan, Outcome::Changed, "placeholder configurer", detail);
        }
        for node in locations {
            for named in list(&placeholders.resolve(&node.text).0) {
                let name = load::file_name(named);
                let is_default = name == "credentials.properties";
                let (outcome, detail) = match load::find(named, &node.file, files) {
                    Some(path) => {
                        let properties =
                            load::properties(&files.read_properties(&path)?)?.into_iter();
                        placeholders.properties.extend(properties.map(|it| (it.key, it.value)));
                        (Outcome::Same, "Its values were used for placeholders.")
                    }
                    None if is_default => {
                        (Outcome::Changed, "The file was not found, so its values were not used.")
                    }
                    None => (
                        Outcome::Manual,
                        "The file was not found. If a placeholder has no value, copy the file \
                         beside this one, and plan again.",
                    ),
                };
                node.note(plan, outcome, name, detail).vendor_default = is_default;
            }
        }
    }
    Ok(placeholders)
}

fn is_configurer(node: &Node) -> bool {
    node.name.ends_with("property-placeholder")
        || node.peek("class").is_some_and(|class| class.text.ends_with("PlaceholderConfigurer"))
}

/// The nodes whose text names properties files.
fn locations(configurer: &Node) -> Vec<&Node> {
    let is_location = |node: &&Node| {
        node.peek("name").is_some_and(|name| matches!(&*name.text, "location" | "locations"))
    };
    let values = configurer.elements().filter(is_location).flat_map(Node::descendants);
    values.filter(|node| node.name == "value").chain(configurer.peek("location")).collect()
}
