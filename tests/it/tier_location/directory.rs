//! A shared directory as the location.

use bucket::{Environment, ErrorKind, Objects};
use std::fs::{self, File};
use std::time::SystemTime;
use tempfile::TempDir;

async fn with_objects() -> (TempDir, Objects) {
    let dir = tempfile::tempdir().unwrap();
    let objects = Objects::open(dir.path().to_str().unwrap(), Environment::new()).unwrap();
    for path in ["c/marker", "c/t/0/a", "c/t/1/b"] {
        objects.put(path, vec!["012".into(), "34".into()]).await.unwrap();
    }
    (dir, objects)
}

#[tokio::test]
async fn reads_and_listings_are_bounded() {
    let (_dir, objects) = with_objects().await;
    for (range, expected) in [(1..4, "123"), (3..u64::MAX, "34"), (5..6, ""), (9..12, "")] {
        assert_eq!(objects.get("c/t/0/a", range).await.unwrap(), expected);
    }
    assert_eq!(objects.list("c/t/0", 9).await.unwrap(), [("c/t/0/a".to_owned(), 5)]);
    assert_eq!(objects.list("c", 2).await.unwrap().len(), 2);
    assert_eq!(objects.list("c/t/absent", 9).await.unwrap(), []);
    assert_eq!(objects.directories("c").await.unwrap(), ["t"]);
}

#[tokio::test]
async fn empty_directories_and_abandoned_uploads_are_removed() {
    let (dir, objects) = with_objects().await;
    let staging = File::create(dir.path().join("c/t/0/killed.partial")).unwrap();
    for path in ["c/t/0/a", "c/t/1/b", "c/t/1/b"] {
        objects.delete(path).await.unwrap();
    }
    assert_eq!(objects.list("c/t", 9).await.unwrap(), []);
    assert_eq!(objects.directories("c/t").await.unwrap(), ["0"], "the upload may still run");
    staging.set_modified(SystemTime::UNIX_EPOCH).unwrap();
    objects.list("c/t", 9).await.unwrap();
    assert!(!dir.path().join("c/t").exists());
}

#[tokio::test]
async fn an_empty_mount_point_is_an_outage_and_gets_no_objects() {
    let (dir, objects) = with_objects().await;
    assert_eq!(objects.get("c/t/2/a", 0..1).await.unwrap_err().kind, ErrorKind::NotFound);
    fs::remove_dir_all(dir.path().join("c")).unwrap();
    assert_eq!(objects.get("c/t/0/a", 0..1).await.unwrap_err().kind, ErrorKind::Unavailable);
    objects.list("c/t/0", 9).await.unwrap_err();
    objects.put("c/t/0/a", Vec::new()).await.unwrap_err();
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
}
