//! The behaviour that every implementation must have.

use super::*;
use std::os::unix::fs::{FileExt, MetadataExt, symlink};

const MIB: u64 = 1 << 20;

/// Returns a file of 128 MiB with four bytes of data at offset 0 and at 64 MiB. The holes are
/// large, because some file systems fill small ones.
fn sparse_file() -> File {
    let file = tempfile::tempfile().unwrap();
    file.set_len(128 * MIB).unwrap();
    file.write_all_at(b"head", 0).unwrap();
    file.write_all_at(b"tail", 64 * MIB).unwrap();
    file
}

fn allocated(file: &File) -> u64 {
    file.metadata().unwrap().blocks() * 512
}

macro_rules! contract {
    ($name:ident, $platform:ident) => {
        mod $name {
            use super::*;

            #[test]
            fn allocation_extends_a_file_with_zeros_and_never_shortens_it() {
                let file = tempfile::tempfile().unwrap();
                file.write_all_at(b"kept", 0).unwrap();
                $platform::allocate(&file, MIB).unwrap();
                assert!(allocated(&file) >= MIB, "{} bytes", allocated(&file));
                $platform::allocate(&file, 2).unwrap();
                assert_eq!(file.metadata().unwrap().len(), MIB);
                let mut start = [1; 6];
                file.read_exact_at(&mut start, 0).unwrap();
                assert_eq!(&start, b"kept\0\0");
            }

            #[test]
            fn allocation_beyond_the_end_keeps_the_length() {
                let file = tempfile::tempfile().unwrap();
                file.write_all_at(b"kept", 0).unwrap();
                match $platform::allocate_beyond_end(&file, 4, MIB) {
                    Ok(()) => assert!(allocated(&file) >= MIB),
                    Err(error) => assert_eq!(error.kind(), io::ErrorKind::Unsupported),
                }
                assert_eq!(file.metadata().unwrap().len(), 4);
            }

            #[test]
            fn a_cached_read_returns_written_bytes_if_it_is_supported() {
                let file = tempfile::tempfile().unwrap();
                file.write_all_at(b"cached", 0).unwrap();
                let is_supported = $platform::enable_cached_reads(&file);
                let mut buffer = [0; 8];
                let read = $platform::read_cached(&file, 2, &mut buffer).ok();
                assert_eq!(read.map(|len| &buffer[..len]), is_supported.then_some(&b"ched"[..]));
            }

            #[test]
            fn the_search_for_data_skips_holes_but_no_data() {
                let file = sparse_file();
                let next = |offset| $platform::next_data(&file, offset).unwrap();
                assert_eq!([0, 2, 64 * MIB + 3].map(next), [0, 2, 64 * MIB + 3].map(Some));
                assert_eq!(next(32 * MIB), Some(64 * MIB));
                assert_eq!([96 * MIB, 128 * MIB, 256 * MIB].map(next), [None; 3]);
            }

            #[test]
            fn a_failed_sync_is_reported() {
                let file = tempfile::tempfile().unwrap();
                file.write_all_at(b"data", 0).unwrap();
                $platform::sync_data(&file).unwrap();
                $platform::sync_all(&file).unwrap();
                let pipe = File::from(std::os::fd::OwnedFd::from(io::pipe().unwrap().1));
                assert!($platform::sync_data(&pipe).is_err());
                assert!($platform::sync_all(&pipe).is_err());
            }

            #[test]
            fn a_missing_directory_is_an_error() {
                let dir = tempfile::tempdir().unwrap();
                $platform::file_system_name(dir.path()).unwrap();
                let missing = dir.path().join("missing");
                let errors = [
                    $platform::sync_filesystem(&missing).unwrap_err(),
                    $platform::file_system_name(&missing).unwrap_err(),
                ];
                assert_eq!(errors.map(|error| error.kind()), [io::ErrorKind::NotFound; 2]);
            }
        }
    };
}

#[cfg(target_os = "linux")]
contract!(linux_calls, linux);
contract!(portable_calls, portable);

#[test]
fn the_portable_sync_of_a_tree_does_not_follow_links() {
    use portable::sync_filesystem as sync_tree;
    let dir = tempfile::tempdir().unwrap();
    let inner = dir.path().join("inner");
    std::fs::create_dir(&inner).unwrap();
    std::fs::write(inner.join("file"), b"data").unwrap();
    symlink(dir.path(), inner.join("cycle")).unwrap();
    sync_tree(dir.path()).unwrap();
}

#[test]
fn data_ranges_cover_the_data_and_end_at_holes() {
    let file = sparse_file();
    let head = next_data_range(&file, 0).unwrap().unwrap();
    assert!(head.start == 0 && (4..32 * MIB).contains(&head.end), "{head:?}");
    let tail = next_data_range(&file, head.end).unwrap().unwrap();
    assert!(tail.start == 64 * MIB && tail.contains(&(64 * MIB + 3)), "{tail:?}");
    assert_eq!(next_data_range(&file, tail.end).unwrap(), None);
}

#[test]
fn every_byte_may_be_data_on_a_file_system_without_holes() {
    let file = sparse_file();
    for error in HOLES_UNSUPPORTED {
        assert_eq!(data_offset(&file, 32 * MIB, Err(error)).unwrap(), Some(32 * MIB));
        assert_eq!(data_offset(&file, 128 * MIB, Err(error)).unwrap(), None);
    }
    assert!(data_offset(&file, 0, Err(Errno::IO)).is_err());
}
