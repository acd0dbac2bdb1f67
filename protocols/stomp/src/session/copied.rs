//! Passes the headers of a STOMP message on by copying whole runs of lines. Writing them one by
//! one ([`super::deliver`]) gives the same bytes.

use std::ops::Range;

use isthmus_contract::Stencil;
use isthmus_model::jms::USER;
use memchr::{memchr, memchr_iter};

use crate::codec::Version;
use crate::convert::properties::OF_FRAME;

/// Which lines of a stored head are passed on. It serves for all heads of the same form.
pub(super) struct Layout {
    kept: Vec<Range<usize>>,
    content_length: bool,
}

impl Layout {
    /// That of `head`, and the stencil of its form; `None` as for [`copy`].
    pub(super) fn of(version: Version, head: &[u8]) -> Option<(Stencil, Layout)> {
        let mut kept = Vec::new();
        let content_length = for_kept(version, head, |run| kept.push(run))?;
        let mut stencil = Stencil::of(head);
        for line in lines(head) {
            let colon = line.start + memchr(b':', &head[line.clone()])?;
            stencil.open(colon + 1..line.end, Stencil::PRINTABLE);
        }
        Some((stencil, Layout { kept, content_length }))
    }

    /// As [`copy`], for a head that fits the stencil.
    #[inline]
    pub(super) fn copy(&self, out: &mut Vec<u8>, head: &[u8]) -> bool {
        for run in &self.kept {
            out.extend_from_slice(&head[run.clone()]);
        }
        self.content_length
    }
}

/// Appends the headers of `head`, and returns whether it had a `content-length`. `None` if lines
/// have to be written anew: those of another version, with carriage returns, with the blanks of
/// 1.0, or with `JMSXUserID`.
pub(super) fn copy(out: &mut Vec<u8>, version: Version, head: &[u8]) -> Option<bool> {
    for_kept(version, head, |run| out.extend_from_slice(&head[run]))
}

/// Calls `keep` with each run of lines that is passed on; returns what [`copy`] does.
fn for_kept(version: Version, head: &[u8], mut keep: impl FnMut(Range<usize>)) -> Option<bool> {
    let text = head.strip_prefix(&[version.bits()])?;
    let names_user = memchr_iter(b'J', text).any(|at| text[at..].starts_with(USER.as_bytes()));
    if names_user || version == Version::V1_0 || memchr(b'\r', text).is_some() {
        return None;
    }
    let (mut run_at, mut content_length) = (1, false);
    for Range { start, end } in lines(head) {
        let line = &head[start..end];
        let is_named =
            |name: &str| line.get(name.len()) == Some(&b':') && line.starts_with(name.as_bytes());
        if OF_FRAME.iter().any(|name| is_named(name)) {
            content_length |= is_named("content-length");
            if run_at < start {
                keep(run_at..start);
            }
            run_at = end + 1;
        }
    }
    keep(run_at..head.len());
    Some(content_length)
}

/// Where the lines of a stored head are, without their line feeds. Its first byte is the version.
fn lines(head: &[u8]) -> impl Iterator<Item = Range<usize>> {
    let mut start = 1;
    memchr_iter(b'\n', head).map(move |end| std::mem::replace(&mut start, end + 1)..end)
}
