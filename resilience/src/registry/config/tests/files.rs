//! Tests for loading configuration files from disk.

use std::fs;
use std::path::PathBuf;

use tempfile::TempDir;

use super::*;
use crate::registry::config::MAX_FILE_SIZE;

/// Returns a temporary directory and the path of a file in it that does not exist yet.
fn temp_config_path() -> (TempDir, PathBuf) {
    let dir = tempfile::tempdir().expect("a temporary directory can be created");
    let path = dir.path().join("pipelines.toml");
    (dir, path)
}

#[test]
fn load_reads_file_from_disk() {
    let (_dir, path) = temp_config_path();
    fs::write(&path, "[instances.shop]\n").expect("the file is writable");
    let changes = Registry::new()
        .load(&path)
        .expect("the configuration is valid");
    assert_eq!(changes.to_string(), "+ shop");
}

#[test]
fn diagnostics_name_the_file() {
    let (_dir, path) = temp_config_path();
    fs::write(&path, "[instances.shop]\nx = 1\n").expect("the file is writable");
    let error = Registry::new()
        .load(&path)
        .expect_err("x is unknown")
        .to_string();
    let prefix = format!("{}:2:1: instances.shop.x: unknown", path.display());
    assert!(error.starts_with(&prefix), "{error}");
}

#[test]
fn unreadable_files_produce_specific_errors() {
    let (dir, path) = temp_config_path();
    let registry = Registry::new();
    let load = |content: Option<&[u8]>| {
        if let Some(content) = content {
            fs::write(&path, content).expect("the file is writable");
        }
        registry.load(&path).expect_err("the file is rejected")
    };
    assert!(matches!(load(None), ConfigFileError::Read { .. }));
    assert!(matches!(load(Some(b"")), ConfigFileError::Empty { .. }));
    assert!(matches!(load(Some(b" \n")), ConfigFileError::Empty { .. }));

    let error = load(Some(b"abc\xff"));
    assert!(
        matches!(error, ConfigFileError::InvalidUtf8 { valid_up_to: 3, .. }),
        "{error}"
    );

    let max_size = MAX_FILE_SIZE as usize;
    let error = load(Some(&vec![b'#'; max_size]));
    assert!(
        matches!(error, ConfigFileError::Invalid(_)),
        "a file of the maximum size should be parsed: {error}"
    );

    let error = load(Some(&vec![b'#'; max_size + 1]));
    assert!(matches!(error, ConfigFileError::TooLarge { .. }), "{error}");

    let error = load(Some(&vec![b'#'; 10_000_000]));
    assert!(matches!(error, ConfigFileError::TooLarge { .. }), "{error}");

    let error = registry
        .load(dir.path())
        .expect_err("a directory is rejected");
    assert!(matches!(error, ConfigFileError::NotAFile { .. }), "{error}");
}
