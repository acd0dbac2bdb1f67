//! Has the linker put the most used functions side by side; see `hot-functions.ld`.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

const SCRIPT: &str = "hot-functions.ld";

fn main() {
    println!("cargo::rerun-if-changed={SCRIPT}");
    if env::var("PROFILE").is_ok_and(|profile| profile == "release") {
        let out = PathBuf::from(env::var_os("OUT_DIR").expect("Cargo sets it"));
        // A copy: when the checkout is moved, Cargo corrects only paths within `OUT_DIR`.
        let script = out.join(SCRIPT);
        fs::write(&script, include_str!("hot-functions.ld")).expect("OUT_DIR is writable");
        let argument = format!("-T{}", script.display());
        if links_with(&argument, &out) == Some(true) {
            println!("cargo::rustc-link-arg-bins={argument}");
        }
    }
}

/// Whether an empty program can be linked with `argument`, in the directory `out`. LLD and GNU ld
/// read the script. Others, such as gold, link the broker without it.
fn links_with(argument: &str, out: &Path) -> Option<bool> {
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
