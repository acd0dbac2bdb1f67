//! Frames of STOMP, for both ends of a connection.

pub mod frame;
pub mod header;
mod repair;
mod version;

pub use frame::{Command, Decoder, Frame, Limits};
pub(crate) use header::truth;
pub use header::{Headers, Raw};
pub(crate) use repair::unescape_login;
pub use version::{Rules, Version};

/// The line feed is optional, but PHP's client drops a frame that another follows directly.
pub(crate) const FRAME_END: &[u8] = b"\0\n";

/// Appends a whole frame. Its body is told by `content-length` if it has one or is not empty.
pub fn write_frame(
    out: &mut Vec<u8>,
    command: Command,
    rules: Rules,
    headers: &[(&str, &str)],
    body: &[u8],
) {
    out.extend_from_slice(command.name().as_bytes());
    out.push(b'\n');
    for (name, value) in headers {
        header::write(out, rules, name, value);
    }
    if !body.is_empty() {
        header::write(out, rules, "content-length", &body.len().to_string());
    }
    out.push(b'\n');
    out.extend_from_slice(body);
    out.extend_from_slice(FRAME_END);
}
