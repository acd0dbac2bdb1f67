//! The files of the web console, embedded in the binary.
//!
//! Only the server depends on this crate, so editing a page does not recompile the management API.

macro_rules! embedded {
    ($($path:literal),* $(,)?) => {
        &[$((
            $path,
            include_bytes!(concat!(env!("CARGO_MANIFEST_DIR"), "/assets/", $path)).as_slice(),
        )),*]
    };
}

/// The template of the start page.
pub static PAGE: &str = include_str!("../assets/index.html");

/// The scripts, styles and images by path; `build.rs` lists them.
pub static FILES: &[(&str, &[u8])] = include!(concat!(env!("OUT_DIR"), "/console_files.rs"));
