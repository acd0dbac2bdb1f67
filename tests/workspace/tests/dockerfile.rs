//! Checks the Dockerfile against the workspace and the broker's settings.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

use cargo_metadata::MetadataCommand;

fn root() -> PathBuf {
    let root = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../..");
    root.canonicalize().expect("the workspace is there")
}

fn read(name: &str) -> String {
    let text = fs::read_to_string(root().join(name));
    text.unwrap_or_else(|error| panic!("{name}: {error}"))
}

/// The instructions of the Dockerfile, one a line, without comments.
fn instructions() -> Vec<String> {
    let text = read("Dockerfile");
    let lines: Vec<&str> = text.lines().filter(|line| !line.starts_with('#')).collect();
    lines.join("\n").replace("\\\n", " ").lines().map(str::to_owned).collect()
}

/// The arguments of each instruction called `name`.
fn arguments(name: &str) -> Vec<Vec<String>> {
    let all = instructions();
    let found = all.iter().filter_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    found.map(|rest| rest.split_whitespace().map(str::to_owned).collect()).collect()
}

/// The paths in the build context, relative to the workspace.
fn context() -> Vec<String> {
    let ignored = read(".dockerignore");
    let lines: Vec<&str> = ignored.lines().filter(|line| !line.starts_with('#')).collect();
    assert_eq!(lines.first(), Some(&"*"), ".dockerignore must begin by excluding everything");
    lines.iter().filter_map(|line| line.strip_prefix('!')).map(str::to_owned).collect()
}

#[test]
fn build_context_matches_the_workspace() {
    let context = context();
    for path in &context {
        assert!(root().join(path).exists(), ".dockerignore names {path}, which does not exist");
    }
    let has = |path: &str| context.iter().any(|each| PathBuf::from(path).starts_with(each));
    assert!(
        has("Cargo.toml") && has("Cargo.lock") && has(".cargo/config.toml"),
        "the build context lacks the workspace's own Cargo files"
    );
    let metadata = MetadataCommand::new().no_deps().exec().expect("cargo metadata answers");
    for package in &metadata.packages {
        let manifest = package.manifest_path.strip_prefix(&metadata.workspace_root);
        let manifest = manifest.expect("a member is in the workspace").as_str();
        // Cargo reads the manifests of all members, even to build one of them.
        assert!(has(manifest), "the build context lacks {manifest}");
    }
}

#[test]
fn copied_files_exist() {
    let context = context();
    let made = BTreeSet::from([
        "/out/isthmus",
        "/out/isthmus-sql",
        "/out/THIRD-PARTY-NOTICES",
        "/etc/ssl/certs/ca-certificates.crt",
    ]);
    let copies = arguments("COPY");
    assert!(copies.len() > 2, "{copies:?}");
    for copy in copies {
        let paths: Vec<&String> = copy.iter().filter(|each| !each.starts_with("--")).collect();
        let [sources @ .., _] = paths.as_slice() else { panic!("COPY of nothing") };
        for source in sources.iter().map(|each| each.as_str()) {
            let copied = source.strip_prefix("/src/").unwrap_or(source);
            let in_context = source == "."
                || root().join(copied).exists()
                    && context.iter().any(|each| PathBuf::from(copied).starts_with(each));
            assert!(made.contains(source) || in_context, "{source} does not exist");
        }
    }
    let built = instructions().concat();
    for step in ["--package isthmus", "ca-certificates "] {
        assert!(built.contains(step), "no build step {step} for a COPY");
    }
}

#[test]
fn volume_is_writable_by_any_user() {
    let volume = arguments("VOLUME").concat().concat();
    let user = arguments("USER").concat().concat();
    let (owner, group) = user.split_once(':').expect("a user and a group");
    let made = format!("install --directory --owner={owner} --group={group} --mode=1777 {volume}");
    let steps = instructions();
    let step = |text: &str| steps.iter().position(|each| each == text);
    let (at, user) = (step(&format!("RUN {made}")), step(&format!("USER {user}")));
    // Root creates it, in the final image.
    let kept = steps.iter().rposition(|each| each.starts_with("FROM "));
    assert!(kept < at && at < user, "the final image does not create the volume: RUN {made}");
    let config = read("config/container.toml");
    assert!(
        config.contains(&format!("data_dir = \"{volume}\"")),
        "the data directory is not {volume}"
    );
}

#[test]
fn image_has_a_supported_compiler() {
    let images = arguments("FROM");
    let tag = images[0][0].strip_prefix("rust:").expect("built in the image of Rust");
    let version = tag.split('-').next().expect("a version");
    // The tag names a major version (its latest release) or the version that the workspace needs.
    let metadata = MetadataCommand::new().no_deps().exec().expect("cargo metadata answers");
    let asked = metadata.packages[0].rust_version.as_ref().expect("a rust-version").to_string();
    let is_enough = version == "1" || asked.starts_with(version);
    assert!(is_enough, "the image has Rust {version}, the workspace needs {asked}");
    // A binary linked against one release's C library may not run with an older one.
    let release = tag.rsplit('-').next().expect("a release of Debian");
    assert!(images[1][0].starts_with(&format!("debian:{release}")), "{images:?}");
}
