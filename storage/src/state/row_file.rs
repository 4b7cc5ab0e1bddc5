//! The file format of the state store's second copy.
//!
//! ```text
//!   header  format │ writes │ digest │ has rows │ body bytes │ body crc (u64 each) │ crc u32
//!   body    table u8 │ key bytes u16 │ value bytes u16, or 0xffff to delete │ key │ value │ …
//! ```
//!
//! Integers are little-endian. The body starts at the second page and only grows. The header is
//! overwritten after each append, so a truncated body is never mistaken for an earlier state.

use crate::disk::platform::sync_data;
use crate::numbers::{self, len_of};
use crate::tables::Summary;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom};
use std::os::unix::fs::{FileExt, MetadataExt, fchown};
use std::path::Path;

const FORMAT: u64 = 1;
const BODY_POSITION: u64 = 4096;
const DELETED: u16 = u16::MAX;

/// Appends the encoding of one change to `body`.
pub(super) fn encode_change(body: &mut Vec<u8>, table: u8, key: &[u8], value: Option<&[u8]>) {
    let len = |bytes: &[u8]| u16::try_from(bytes.len()).expect("rows are small");
    body.push(table);
    body.extend(len(key).to_le_bytes());
    body.extend(value.map_or(DELETED, len).to_le_bytes());
    body.extend_from_slice(key);
    body.extend_from_slice(value.unwrap_or_default());
}

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Header {
    /// The number of the last write that was durable in the database.
    pub(super) writes: u64,
    pub(super) digest: u64,
    /// Whether the body has all rows. Otherwise the file only counts the writes.
    pub(super) has_rows: bool,
    pub(super) body_bytes: u64,
    body_crc: u32,
}

pub(super) struct RowFile {
    file: File,
    pub(super) header: Header,
}

impl RowFile {
    /// Creates an empty file, in place of any other.
    pub(super) fn create(path: &Path) -> io::Result<Self> {
        Ok(Self { file: File::create(path)?, header: Header::default() })
    }

    /// Opens the file, unless it is missing or its header is damaged.
    pub(super) fn open(path: &Path) -> io::Result<Option<Self>> {
        let file = match File::options().read(true).write(true).open(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            opened => opened?,
        };
        let mut page = Vec::new();
        (&file).take(BODY_POSITION).read_to_end(&mut page)?;
        let Some([FORMAT, writes, digest, has_rows, body_bytes, crc]) = numbers::decode(&page)
        else {
            return Ok(None);
        };
        let Ok(body_crc) = u32::try_from(crc) else { return Ok(None) };
        let header = Header { writes, digest, has_rows: has_rows == 1, body_bytes, body_crc };
        Ok(Some(Self { file, header }))
    }

    /// Takes the owner of `other` if it may, so that a tool run by root locks no node out.
    pub(super) fn inherit_owner(&self, other: &Self) {
        let owner = other.file.metadata();
        drop(owner.and_then(|it| fchown(&self.file, Some(it.uid()), Some(it.gid()))));
    }

    /// Returns whether `path` names another file.
    pub(super) fn is_replaced_at(&self, path: &Path) -> bool {
        matches!((self.file.metadata(), path.metadata()), (Ok(a), Ok(b)) if a.ino() != b.ino())
    }

    fn body(&self) -> io::Result<impl BufRead> {
        (&self.file).seek(SeekFrom::Start(BODY_POSITION))?;
        Ok(BufReader::new((&self.file).take(self.header.body_bytes)))
    }

    pub(super) fn is_intact(&self) -> io::Result<bool> {
        let mut body = crc32c::Crc32cReader::new(self.body()?);
        let bytes = io::copy(&mut body, &mut io::sink())?;
        Ok((bytes, body.crc32c()) == (self.header.body_bytes, self.header.body_crc))
    }

    /// Passes each change of an intact file to `apply`.
    pub(super) fn replay(
        &self,
        mut apply: impl FnMut(u8, &[u8], Option<&[u8]>) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut body = self.body()?;
        while !body.fill_buf()?.is_empty() {
            let mut fields = [0; 5];
            body.read_exact(&mut fields)?;
            let [table, key_low, key_high, value_len @ ..] = fields;
            let mut read = |len: u16| {
                let mut bytes = vec![0; len.into()];
                body.read_exact(&mut bytes).map(|()| bytes)
            };
            let key = read(u16::from_le_bytes([key_low, key_high]))?;
            let value_len = Some(u16::from_le_bytes(value_len)).filter(|len| *len != DELETED);
            apply(table, &key, value_len.map(read).transpose()?.as_deref())?;
        }
        Ok(())
    }

    /// Appends encoded changes, which count from the next commit on.
    pub(super) fn append(&mut self, changes: &[u8]) -> io::Result<()> {
        self.file.write_all_at(changes, BODY_POSITION + self.header.body_bytes)?;
        self.header.body_bytes += len_of(changes);
        self.header.body_crc = crc32c::crc32c_append(self.header.body_crc, changes);
        Ok(())
    }

    /// Writes the header and syncs the file.
    pub(super) fn commit(&mut self, Summary { writes, digest, .. }: Summary) -> io::Result<()> {
        self.header = Header { writes, digest, ..self.header };
        let Header { has_rows, body_bytes, body_crc, .. } = self.header;
        let fields = [FORMAT, writes, digest, has_rows.into(), body_bytes, body_crc.into()];
        self.file.write_all_at(&numbers::encode(fields), 0)?;
        sync_data(&self.file)
    }

    /// Commits an empty body, and frees its space.
    pub(super) fn clear(&mut self, summary: Summary) -> io::Result<()> {
        self.header = Header { has_rows: summary.bytes == 0, ..Header::default() };
        // The header comes first, so that a crash cannot leave it describing a truncated body.
        self.commit(summary)?;
        self.file.set_len(BODY_POSITION)
    }
}
