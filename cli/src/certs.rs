//! `greenroom certs`, which creates certificates for development.

use std::collections::BTreeSet;
use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use clap::Args;
use greenroom::remote::NodeName;
use greenroom::unstable::journal::private_files::{self, IfExists, PartialFile};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};
use serde_json::json;

use crate::output::Output;

#[derive(Args)]
pub(crate) struct Certs {
    /// The names of the nodes; each gets NAME.pem and NAME.key
    #[arg(required = true)]
    nodes: Vec<NodeName>,
    /// The directory; its ca.pem and ca.key are used if they exist, and created otherwise
    #[arg(long, default_value = "certs")]
    dir: PathBuf,
    /// Additional host names or IP addresses at which clients reach the admin API
    #[arg(long = "host", value_name = "HOST", default_values = ["localhost", "127.0.0.1", "::1"])]
    hosts: Vec<String>,
}

impl Certs {
    pub(crate) fn run(self, output: &Output) -> Result<()> {
        let path = |name: &str, extension: &str| self.dir.join(format!("{name}.{extension}"));
        let mut files = Vec::new();

        let ca_key = if path("ca", "pem").exists() {
            read_ca_key(&path("ca", "key"))?
        } else {
            let key = KeyPair::generate()?;
            let key_text = CA_KEY_COMMENT.to_owned() + &key.serialize_pem();
            files.push((path("ca", "key"), key_text));
            files.push((path("ca", "pem"), ca_params().self_signed(&key)?.pem()));
            key
        };

        let issuer = Issuer::new(ca_params(), ca_key);
        for node in self.nodes.iter().collect::<BTreeSet<_>>() {
            ensure!(
                node.as_str() != "ca",
                "ca.pem is the CA's file; choose another node name"
            );

            let key = KeyPair::generate()?;
            let certificate = node_params(node, &self.hosts)?.signed_by(&key, &issuer)?;
            files.push((path(node.as_str(), "key"), key.serialize_pem()));
            files.push((path(node.as_str(), "pem"), certificate.pem()));
        }

        // Check all files before writing any, so that a conflict leaves the directory unchanged.
        for (file, _) in &files {
            let exists = file.symlink_metadata().is_ok();
            ensure!(
                !exists,
                "{} exists; remove it, or use another --dir",
                file.display()
            );
        }

        private_files::create_directory(&self.dir)
            .with_context(|| format!("cannot create {}", self.dir.display()))?;
        write_all(&files)?;

        let files: Vec<_> = files
            .iter()
            .map(|(file, _)| file.display().to_string())
            .collect();
        output.print(&json!({ "files": files }), || files.join("\n"))
    }
}

/// The first line of `ca.key`, which marks the key as created by this command. With the key of
/// another CA, the certificates would name the wrong issuer.
const CA_KEY_COMMENT: &str = "Greenroom development CA\n";

fn read_ca_key(path: &Path) -> Result<KeyPair> {
    let text = fs::read_to_string(path)
        .with_context(|| format!("cannot read the CA's key {}", path.display()))?;
    let pem = text.strip_prefix(CA_KEY_COMMENT).with_context(|| {
        format!(
            "{} is not from this command; use another --dir",
            path.display()
        )
    })?;

    KeyPair::from_pem(pem).with_context(|| format!("{} is not a valid key", path.display()))
}

fn ca_params() -> CertificateParams {
    let mut params = CertificateParams::default();
    params
        .distinguished_name
        .push(DnType::CommonName, CA_KEY_COMMENT.trim());
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];

    params
}

fn node_params(node: &NodeName, hosts: &[String]) -> Result<CertificateParams> {
    let names = [&[node.to_string()], hosts].concat();
    let mut params = CertificateParams::new(names).context("invalid --host")?;
    params
        .distinguished_name
        .push(DnType::CommonName, node.as_str());
    params.use_authority_key_identifier_extension = true;
    params.extended_key_usages = vec![
        ExtendedKeyUsagePurpose::ServerAuth,
        ExtendedKeyUsagePurpose::ClientAuth,
    ];

    Ok(params)
}

/// Creates all `files`, or none of them.
fn write_all(files: &[(PathBuf, String)]) -> Result<()> {
    for (index, (path, text)) in files.iter().enumerate() {
        if let Err(error) = write_new(path, text) {
            // A key without its certificate would make the next attempt fail.
            for (written, _) in &files[..index] {
                let _ = fs::remove_file(written);
            }

            return Err(error.context(format!("cannot write {}", path.display())));
        }
    }

    Ok(())
}

fn write_new(path: &Path, text: &str) -> Result<()> {
    let mut file = PartialFile::create(path)?;
    file.write_all(text.as_bytes())?;

    // A certificate is public, and the clients of other users need that of the CA.
    #[cfg(unix)]
    if path.extension().is_some_and(|extension| extension == "pem") {
        let readable = std::os::unix::fs::PermissionsExt::from_mode(0o644);
        // Some volumes refuse the change, and the owner can still use the file.
        let _ = fs::set_permissions(file.path(), readable);
    }

    Ok(file.finish(IfExists::Fail)?)
}
