//! Has the linker put the most used functions side by side; see `hot-functions.ld`.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

const SCRIPT: &str = "hot-functions.ld";

fn main() {
    println!("cargo::rerun-if-changed={SCRIPT}");
    let Some(directory) = env::var_os("CARGO_MANIFEST_DIR") else { return };
    let argument = format!("-T{}", Path::new(&directory).join(SCRIPT).display());
    let is_release = env::var("PROFILE").is_ok_and(|profile| profile == "release");
    if is_release && links_with(&argument) == Some(true) {
        println!("cargo::rustc-link-arg-bins={argument}");
    }
}

/// Whether an empty program can be linked with `argument`. LLD and GNU ld read the script; mold and
/// gold do not, and link the broker without it.
fn links_with(argument: &str) -> Option<bool> {
    let out = PathBuf::from(env::var_os("OUT_DIR")?);
    let source = out.join("empty.rs");
    fs::write(&source, "fn main() {}").ok()?;
    let flags = env::var("CARGO_ENCODED_RUSTFLAGS").ok()?;
    let result = Command::new(env::var_os("RUSTC")?)
        .arg(source)
        .arg("--out-dir")
        .arg(out)
        .args(["--target", &env::var("TARGET").ok()?])
        .args(env::var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")))
        .args(flags.split('\x1f').filter(|flag| !flag.is_empty()))
        .arg(format!("-Clink-arg={argument}"))
        .output();
    Some(result.ok()?.status.success())
}
