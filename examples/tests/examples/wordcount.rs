//! Runs `wordcount` on input that is hard to split into chunks, and checks the result against a
//! sequential count.

use std::fs;
use std::path::Path;
use std::process::Output;

use greenroom_support::programs;
use tempfile::TempDir;

/// The minimum chunk size, so that small inputs have many chunk boundaries.
const CHUNK_SIZE: usize = 16 * 1024;

fn run_wordcount(dir: &Path, extra_args: &[&str]) -> Output {
    programs::example("wordcount")
        .args(["--check", "--chunk-kib", "16", "--top", "3"])
        .args(extra_args)
        .arg(dir)
        .output()
        .expect("run the example")
}

fn output_text(output: &Output) -> String {
    let combined = [&output.stdout[..], &output.stderr[..]].concat();
    String::from_utf8_lossy(&combined).into_owned()
}

fn temp_dir_with(files: &[(&str, Vec<u8>)]) -> TempDir {
    let dir = TempDir::new().expect("create a temporary directory");
    for (name, bytes) in files {
        fs::write(dir.path().join(name), bytes).expect("write the input file");
    }
    dir
}

fn assert_matches_sequential_count(files: &[(&str, Vec<u8>)]) -> String {
    let dir = temp_dir_with(files);
    let output = run_wordcount(dir.path(), &[]);
    let text = output_text(&output);
    assert!(output.status.success(), "{text}");
    assert!(text.contains("matches a sequential count"), "{text}");

    text
}

#[test]
fn words_are_not_split_at_chunk_boundaries() {
    let file = |shift: usize| {
        let mut bytes = vec![b' '; CHUNK_SIZE - 20 + shift];
        bytes.extend_from_slice("Wörter und noch mehr Wörter, ".repeat(50).as_bytes());
        bytes
    };

    let names: Vec<String> = (0..40).map(|shift| format!("{shift}")).collect();
    let files: Vec<_> = names
        .iter()
        .enumerate()
        .map(|(shift, name)| (name.as_str(), file(shift)))
        .collect();
    let text = assert_matches_sequential_count(&files);
    assert!(text.contains("4000  wörter"), "{text}");
}

#[test]
fn overlong_tokens_are_split_and_reported() {
    let long = |length: usize| [b"start ".to_vec(), vec![b'x'; length], b" end".to_vec()].concat();
    let text = assert_matches_sequential_count(&[
        ("short", long(4_095)),
        ("piece", long(4_096)),
        ("more", long(4_097)),
        ("chunk", long(CHUNK_SIZE)),
        ("many", long(10 * CHUNK_SIZE + 7)),
        ("bare", vec![b'y'; 5 * CHUNK_SIZE]),
        ("cjk", "漢字、仮名".repeat(20_000).into_bytes()),
    ]);
    assert!(text.contains("pieces were split"), "{text}");
}

#[test]
fn non_text_bytes_separate_words_or_mark_file_as_binary() {
    let late = [b"fine ".repeat(4_000), b"mid\xffdle \0 fine\xc3".to_vec()].concat();
    let text = assert_matches_sequential_count(&[
        ("late", late),
        ("nul", b"some\0thing".to_vec()),
        ("latin1", b"caf\xe9".to_vec()),
        ("cut-off", "é".as_bytes()[..1].to_vec()),
        ("sniffed", "€".repeat(8_192).into_bytes()),
        ("empty", Vec::new()),
    ]);
    assert!(text.contains("3 files"), "{text}");
    assert!(text.contains("3 binary, 0 unreadable"), "{text}");
}

#[test]
fn mapper_failures_do_not_change_the_result() {
    let words: String = (0..60_000_u64)
        .map(|n| format!("w{} ", n * n % 7_919))
        .collect();
    let dir = temp_dir_with(&[("words", words.into_bytes())]);
    for every in ["2", "3", "7"] {
        let output = run_wordcount(dir.path(), &["--fail-every", every]);
        let text = output_text(&output);
        assert!(output.status.success(), "{text}");
        assert!(text.contains("matches a sequential count"), "{text}");
        assert!(!text.contains("attempts, 0 failed"), "{text}");
        assert!(!text.contains("dropped 0 duplicates"), "{text}");
    }
}

#[test]
fn worker_processes_count_fewer_files_than_partitions() {
    let long_words = (0..600).map(|n| format!("{n:x>4000} ")).collect::<String>();
    let dir = temp_dir_with(&[("long", long_words.into_bytes()), ("nul", b"\0".to_vec())]);
    let output = run_wordcount(dir.path(), &["--nodes", "2"]);
    let text = output_text(&output);
    assert!(output.status.success(), "{text}");
    assert!(text.contains("matches a sequential count"), "{text}");
    assert!(text.contains("600 distinct"), "{text}");
    assert!(text.contains("1 binary, 0 unreadable"), "{text}");
}

#[test]
fn job_fails_when_a_chunk_exhausts_its_attempts() {
    let dir = temp_dir_with(&[("words", b"a few words".to_vec())]);
    let output = run_wordcount(dir.path(), &["--fail-every", "1", "--max-attempts", "4"]);
    assert_eq!(output.status.code(), Some(1));
    let text = output_text(&output);
    assert!(text.contains("chunk 0 failed 4 times"), "{text}");
}

#[test]
fn missing_directory_is_reported() {
    let output = run_wordcount(Path::new("/no/such/folder"), &[]);
    assert_eq!(output.status.code(), Some(1));
    assert!(output_text(&output).contains("/no/such/folder: "));
}

/// `/proc/self/mem` can be opened, but reading at offset 0 fails even for root.
#[test]
#[cfg(target_os = "linux")]
fn unreadable_file_is_reported_and_skipped() {
    let dir = temp_dir_with(&[("words", b"a few words".to_vec())]);
    let text = output_text(&run_wordcount(dir.path(), &["/proc/self/mem"]));
    assert!(text.contains("0 binary, 1 unreadable"), "{text}");
    assert!(text.contains("/proc/self/mem: "), "{text}");
    assert!(text.contains("words, 3 distinct"), "{text}");
}
