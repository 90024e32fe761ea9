//! PEM files as shells, editors and Kubernetes produce them.

use std::fs;
use std::path::Path;

use greenroom::remote::{IdentityError, TestCa, TlsIdentity, pem};

type Change = fn(&str) -> Vec<u8>;

/// The ways in which a file gets damaged, and what the error must say.
const DAMAGE: [(Change, &str); 14] = [
    (|pem| pem.replace('\n', " ").into(), "lost its line breaks"),
    (|pem| pem.replace('\n', "").into(), "lost its line breaks"),
    (|pem| pem.replace('\n', r"\n").into(), r"written as `\n`"),
    (|pem| format!("{pem:?}").into(), r"written as `\n`"),
    (|pem| format!("\"{pem}\"").into(), "in quotes"),
    (|pem| format!("\u{feff}{pem}").into(), "has a byte order"),
    (|pem| utf16(&format!("\u{feff}{pem}")), "UTF-16"),
    (|pem| indent(pem).into(), "indented"),
    (|pem| indent(pem).trim_start().into(), "indented"),
    (|pem| base64(pem.as_bytes()).into(), "base64-encoded"),
    (|pem| pem[..pem.len() - 40].into(), "truncated"),
    (|pem| pem.replacen("\nM", "\n*", 1).into(), "damaged"),
    (|pem| pem.replace("-----", "——-").into(), "damaged"),
    (|_| "\n".into(), "is empty"),
];

fn utf16(text: &str) -> Vec<u8> {
    text.encode_utf16().flat_map(u16::to_le_bytes).collect()
}

fn indent(text: &str) -> String {
    text.lines().map(|line| format!("    {line}\n")).collect()
}

fn base64(bytes: &[u8]) -> String {
    use base64::Engine as _;
    base64::prelude::BASE64_STANDARD.encode(bytes)
}

/// Returns a certificate, its key and its CA.
fn issue() -> [String; 3] {
    let issued = TestCa::new().and_then(|ca| ca.issue("ann"));
    let issued = issued.expect("a certificate is issued");
    [issued.certificate, issued.key, issued.ca_certificate]
}

/// Returns all that can be printed of the error, after checking that it quotes no input.
#[track_caller]
fn refusal(result: Result<TlsIdentity, IdentityError>) -> String {
    let error = result.expect_err("the input is refused");
    let text = format!("{error} {error:?}");

    // Text in base64 is a long word, and a list of bytes has many digits.
    let longest_word = text.split([' ', '(']).map(str::len).max();
    let digits = text.bytes().filter(u8::is_ascii_digit).count();
    assert!(longest_word < Some(30) && digits < 10, "{text}");

    text
}

#[test]
fn damaged_input_is_explained_and_never_quoted() {
    let pems = issue();
    for (index, input) in ["certificate", "key", "CA"].into_iter().enumerate() {
        for (damage, cause) in DAMAGE {
            let mut inputs = pems.clone().map(String::into_bytes);
            inputs[index] = damage(&pems[index]);

            let [certificate, key, ca] = inputs;
            let error = refusal(TlsIdentity::from_pem(certificate, key, ca));
            assert!(error.contains(&format!("the {input} PEM")), "{error}");
            assert!(error.contains(cause), "expected {cause}: {error}");
        }
    }
}

#[test]
fn wrong_kind_of_input_is_explained() {
    let [certificate, key, ca] = issue();
    let der = pem::private_key(key.as_bytes()).unwrap();
    let encrypted = key.replace("PRIVATE", "ENCRYPTED PRIVATE");
    let with_header = key.replacen('\n', "\nProc-Type: 4,ENCRYPTED\n\n", 1);
    let for_ssh = key.replace("PRIVATE", "OPENSSH PRIVATE");

    for (certificate, key, cause) in [
        (&key, certificate.as_bytes(), "key but no certificate"),
        (&certificate, certificate.as_bytes(), "but no private key"),
        (&certificate, der.secret_der(), "DER"),
        (&certificate, encrypted.as_bytes(), "is encrypted"),
        (&certificate, with_header.as_bytes(), "is encrypted"),
        (&certificate, for_ssh.as_bytes(), "no section `PRIVATE KEY`"),
    ] {
        let error = refusal(TlsIdentity::from_pem(certificate, key, &ca));
        assert!(error.contains(cause), "expected {cause}: {error}");
    }
}

#[test]
fn harmless_changes_are_accepted() {
    let pems = issue();
    let [certificate, key, ca] = &pems;
    let clean = TlsIdentity::from_pem(certificate, key, ca).unwrap();

    let changes: [Change; _] = [
        |pem| pem.replace('\n', "\r\n").into(),
        |pem| pem.replace('\n', " \n").into(),
        |pem| pem.trim_end().into(),
        |pem| format!("Bag Attributes\n    friendlyName: ann\n{pem}\n\n").into(),
        |pem| format!("#{}\n{pem}", pem.replace('\n', "\n#")).into(),
    ];
    for change in changes {
        let [certificate, key, ca] = pems.each_ref().map(|pem| change(pem));
        let changed = TlsIdentity::from_pem(certificate, key, ca).unwrap();
        assert!(!clean.rotate(&changed).unwrap(), "expected no difference");
    }
}

#[test]
fn bundle_never_loses_a_certificate() {
    let [certificate, key, ca] = issue();
    let [.., other] = issue();

    let appended_by_powershell = [ca.as_bytes(), &utf16(&other)].concat();
    for (bundle, cause) in [
        (format!("\u{feff}{other}{ca}").into(), "has a byte order"),
        (format!("{ca}{}", indent(&other)).into(), "indented"),
        (
            format!("{}{other}", ca.trim_end()).into(),
            "start of a line",
        ),
        (format!("{}\n{ca}", &other[..100]).into(), "truncated"),
        (appended_by_powershell, "UTF-16"),
    ] {
        let error = refusal(TlsIdentity::from_pem(&certificate, &key, bundle));
        assert!(error.contains(cause), "expected {cause}: {error}");
    }
}

#[test]
fn key_that_is_given_as_a_path_is_not_shown() {
    let [certificate, key, _] = issue();
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("ann.pem");
    fs::write(&file, certificate).unwrap();

    let body: Vec<_> = key.lines().filter(|line| !line.starts_with('-')).collect();
    for path in [
        key.clone(),
        key.replace('\n', r"\n"),
        base64(key.as_bytes()),
        body.concat(),
        format!("/etc/shop/{}", body.join("\n")),
    ] {
        let error = refusal(TlsIdentity::from_files(&file, &path, &file));
        assert!(error.contains("give the path of a file"), "{error}");

        let error = pem::load(Path::new(&path), pem::private_key).unwrap_err();
        assert!(error.to_string().starts_with("cannot read (not shown): "));
    }

    let long = format!("/var/lib/docker/volumes/{}/Tls/tls.key", "3f".repeat(32));
    let error = TlsIdentity::from_files(&file, &long, &file).unwrap_err();
    assert!(error.to_string().contains(&long), "{error}");
}
