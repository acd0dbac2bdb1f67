//! The simulation must test the product: its nodes use the production crates, without features that
//! change their behaviour.

use std::collections::BTreeMap;

use cargo_metadata::{DependencyKind, Metadata, MetadataCommand, PackageName};

/// Crates that the simulation must use.
const PRODUCTION: &[&str] = &[
    "isthmus-aws",
    "isthmus-bridge",
    "isthmus-federation",
    "isthmus-model",
    "isthmus-contract",
    "isthmus-core",
    "isthmus-storage",
    "isthmus-cluster",
    "isthmus-broker",
    "isthmus-amqp091",
    "isthmus-amqp10",
    "isthmus-mqtt",
    "isthmus-openwire",
    "isthmus-stomp",
];

fn metadata() -> Metadata {
    MetadataCommand::new().no_deps().exec().expect("cargo metadata answers")
}

#[test]
fn simulation_uses_production_crates() {
    let metadata = metadata();
    let is_sim = |name: &PackageName| name.as_str() == "isthmus-sim";
    let sim = metadata.packages.iter().find(|package| is_sim(&package.name));
    let sim = sim.expect("isthmus-sim is in the workspace");
    let normal = sim.dependencies.iter().filter(|d| d.kind == DependencyKind::Normal);
    let used: BTreeMap<&str, _> = normal.map(|d| (d.name.as_str(), d)).collect();
    for name in PRODUCTION {
        let dependency =
            used.get(name).unwrap_or_else(|| panic!("the simulation does not use {name}"));
        let package = metadata.packages.iter().find(|package| package.name.as_str() == *name);
        let package = package.expect("it is in the workspace");
        let path = dependency.path.as_deref().expect("it is a dependency by path");
        assert_eq!(
            Some(path),
            package.manifest_path.parent(),
            "the simulation uses another {name}"
        );
        assert!(dependency.features.is_empty(), "the simulation enables features of {name}");
        assert!(
            dependency.uses_default_features,
            "the simulation disables default features of {name}"
        );
        assert!(dependency.rename.is_none(), "the simulation renames {name}");
    }
}

#[test]
fn server_and_simulation_use_the_same_features() {
    let metadata = metadata();
    let features = |user: &str| -> BTreeMap<String, (Vec<String>, bool)> {
        let package = metadata.packages.iter().find(|package| package.name.as_str() == user);
        let package = package.expect("it is in the workspace");
        let normal = package.dependencies.iter().filter(|d| d.kind == DependencyKind::Normal);
        let ours = normal.filter(|d| PRODUCTION.contains(&d.name.as_str()));
        ours.map(|d| (d.name.clone(), (d.features.clone(), d.uses_default_features))).collect()
    };
    let (server, simulation) = (features("isthmus"), features("isthmus-sim"));
    for (name, used) in server {
        assert_eq!(Some(&used), simulation.get(&name), "{name}");
    }
}

#[test]
fn release_builds_omit_planted_bugs() {
    let root = metadata().workspace_root;
    let read = |path: &str| std::fs::read_to_string(root.join(path)).expect("the file exists");
    assert!(!read("Cargo.toml").contains("debug-assertions = true"));
    for name in ["core", "cluster", "broker"] {
        let source = read(&format!("src/{name}/src/lib.rs"));
        assert!(source.contains("#[cfg(debug_assertions)]\npub mod planted;"), "{name}");
    }
}
