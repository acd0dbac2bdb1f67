//! Lists the files of the web console, which `lib.rs` embeds.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::{env, fs, io};

/// Leaves out editors' backups, and `index.html`, which is a template.
const SERVED: [&str; 3] = ["css", "js", "svg"];

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed=assets");
    let mut paths = Vec::new();
    collect(Path::new("assets"), "", &mut paths)?;
    paths.sort();
    let mut list = String::from("embedded![");
    for path in paths {
        write!(list, "{path:?},").map_err(io::Error::other)?;
    }
    list.push(']');
    let out = env::var_os("OUT_DIR").ok_or_else(|| io::Error::other("OUT_DIR is not set"))?;
    fs::write(PathBuf::from(out).join("console_files.rs"), list)
}

fn collect(directory: &Path, prefix: &str, paths: &mut Vec<String>) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let path = format!("{prefix}{}", entry.file_name().to_string_lossy());
        if entry.file_type()?.is_dir() {
            collect(&entry.path(), &format!("{path}/"), paths)?;
        } else if entry.path().extension().is_some_and(|end| SERVED.iter().any(|one| end == *one)) {
            paths.push(path);
        }
    }
    Ok(())
}
