//! Reads what is left of a damaged page file.

use std::sync::Arc;

use super::{
    PageAddress, PageFile,
    file::{Opened, read_record},
    file_name,
    record::{FILE_HEADER_BYTES, FileHeader, RECORD_BYTES, RecordKind},
    walk::search,
};
use crate::{
    encryption::{FileKind, Protection, STAMP_BYTES, Stamp},
    fs::{self, Storage},
};

impl PageFile {
    /// Opens a file whose header or end may be damaged; `None` if no page of it can be read. Pages
    /// are verified as usual.
    #[must_use]
    pub fn open_damaged(storage: &dyn Storage, number: u64) -> Option<PageFile> {
        let name = file_name(number);
        let file = storage.open(&name).ok()?;
        let size = file.size().ok()?;
        let head = fs::read_lossy(&*file, 0, FILE_HEADER_BYTES);
        let tail = fs::read_lossy(&*file, size.saturating_sub(STAMP_BYTES as u64), STAMP_BYTES);
        if let Ok(header) = FileHeader::decode(head.first_chunk()?, &name, number) {
            let stamp = if header.is_encrypted { Some(Stamp::decode(&tail)?) } else { None };
            let protection =
                Protection::open(storage, FileKind::Pages, &name, &header.encode(), stamp.as_ref());
            let protection = protection.ok()?;
            return Some(PageFile { file, name, header, protection, end: size, pages: 0 });
        }
        // The end record confirms a guessed header. In a plain file, it also repeats the salt.
        [(&tail, false), (&head, true)].into_iter().find_map(|(bytes, is_encrypted)| {
            let salt = u64::from_le_bytes(*bytes.last_chunk()?);
            let header = FileHeader { number, salt, is_encrypted };
            let opened = Opened { file: Arc::clone(&file), name: name.clone(), header, size };
            opened.finished(storage).ok()
        })
    }

    /// The number and address of each page whose header is intact.
    #[must_use]
    pub fn find_pages(&self) -> Vec<(u64, PageAddress)> {
        let Self { file, name, header, end, .. } = self;
        let (mut found, mut next) = (Vec::new(), Some(FILE_HEADER_BYTES as u64));
        while let Some(offset) = next {
            next = match read_record(&**file, name, header, offset) {
                Ok(Some(page)) if page.kind == RecordKind::Page => {
                    let address = PageAddress { file: header.number, offset, len: page.len };
                    found.push((page.pages, address));
                    Some(offset + RECORD_BYTES as u64 + u64::from(page.len))
                }
                _ => search(&**file, name, header, offset + 1, *end).ok().flatten(),
            };
        }
        found
    }

    /// The pages that are certain to lie within the last `content_bytes` before `offset`.
    #[must_use]
    pub fn find_pages_before(&self, offset: u64, content_bytes: u64) -> Vec<PageAddress> {
        let mut pages = self.find_pages();
        pages.retain(|(_, page)| page.offset < offset);
        let end = pages.last().map_or(0, |(number, _)| number + 1);
        let is_within = |(number, page): &(u64, PageAddress)| {
            offset - page.offset
                <= content_bytes + end.saturating_sub(*number) * RECORD_BYTES as u64
        };
        pages.into_iter().filter(is_within).map(|(_, page)| page).collect()
    }
}
