//! An in-memory disk that never loses data and is faster than the fault-injecting disk.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};
use storage::disk::{Disk, DiskFile, FileSystemSize};

/// The maximum size of a file.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// An in-memory disk. Clones share the same files.
#[derive(Clone, Default)]
pub struct MemoryDisk(Arc<Mutex<BTreeMap<PathBuf, MemoryFile>>>);

#[derive(Clone, Default)]
pub struct MemoryFile(Arc<Mutex<Vec<u8>>>);

fn checked_offset(offset: u64) -> io::Result<usize> {
    if offset > FILE_BYTES_MAX {
        return Err(io::Error::new(ErrorKind::FileTooLarge, "offset exceeds the file size limit"));
    }
    Ok(usize::try_from(offset).expect("files are small"))
}

impl MemoryDisk {
    /// Creates or replaces the file at `path`.
    pub fn put(&self, path: &Path, bytes: Vec<u8>) {
        self.files().insert(path.to_owned(), MemoryFile(Arc::new(Mutex::new(bytes))));
    }

    fn files(&self) -> MutexGuard<'_, BTreeMap<PathBuf, MemoryFile>> {
        self.0.lock().expect("nothing panics under this lock")
    }
}

impl Disk for MemoryDisk {
    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        let file = MemoryFile::default();
        match self.files().insert(path.to_owned(), file.clone()) {
            None => Ok(Arc::new(file)),
            Some(_) => Err(ErrorKind::AlreadyExists.into()),
        }
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        let file = self.files().get(path).cloned().ok_or(ErrorKind::NotFound)?;
        Ok(Arc::new(file))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut files = self.files();
        let file = files.remove(from).ok_or(ErrorKind::NotFound)?;
        files.insert(to.to_owned(), file);
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.files().remove(path).map(drop).ok_or(ErrorKind::NotFound.into())
    }

    fn create_dir(&self, _path: &Path) -> io::Result<()> {
        Ok(())
    }

    fn remove_dir(&self, _path: &Path) -> io::Result<()> {
        Ok(())
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>> {
        let files = self.files();
        let children = files.keys().filter_map(|path| path.strip_prefix(dir).ok()?.iter().next());
        let mut names: Vec<PathBuf> = children.map(|name| dir.join(name)).collect();
        names.dedup();
        Ok(names)
    }

    fn sync_dir(&self, _dir: &Path) -> io::Result<()> {
        Ok(())
    }

    fn sync_filesystem(&self, _dir: &Path) -> io::Result<()> {
        Ok(())
    }

    fn is_mount(&self, _dir: &Path) -> io::Result<bool> {
        Ok(false)
    }

    fn room(&self, _dir: &Path) -> io::Result<FileSystemSize> {
        Ok(FileSystemSize { total: 1 << 40, free: 1 << 40, inodes: None })
    }
}

impl MemoryFile {
    fn bytes(&self) -> MutexGuard<'_, Vec<u8>> {
        self.0.lock().expect("nothing panics under this lock")
    }
}

impl DiskFile for MemoryFile {
    fn write_all_at(&self, offset: u64, slices: &mut [IoSlice<'_>]) -> io::Result<()> {
        let mut offset = checked_offset(offset)?;
        let mut bytes = self.bytes();
        for slice in slices {
            let end = offset + slice.len();
            if bytes.len() < end {
                bytes.resize(end, 0);
            }
            bytes[offset..end].copy_from_slice(slice);
            offset = end;
        }
        Ok(())
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        let bytes = self.bytes();
        let rest = bytes.get(checked_offset(offset)?..).unwrap_or_default();
        let len = rest.len().min(buffer.len());
        buffer[..len].copy_from_slice(&rest[..len]);
        Ok(len)
    }

    fn sync_data(&self) -> io::Result<()> {
        Ok(())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.bytes().resize(checked_offset(len)?, 0);
        Ok(())
    }

    fn allocate(&self, _len: u64) -> io::Result<()> {
        Ok(())
    }

    fn len(&self) -> io::Result<u64> {
        Ok(u64::try_from(self.bytes().len()).expect("files are small"))
    }

    fn next_data(&self, offset: u64) -> io::Result<Option<u64>> {
        let bytes = self.bytes();
        let rest = bytes.get(checked_offset(offset)?..).unwrap_or_default();
        let next = rest.iter().position(|byte| *byte != 0);
        Ok(next.map(|next| offset + u64::try_from(next).expect("files are small")))
    }

    fn allocated(&self) -> io::Result<u64> {
        self.len()
    }
}
