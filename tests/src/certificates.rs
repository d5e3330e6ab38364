//! Generates a private CA and a server certificate for TLS tests.

use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};

use crate::TempDir;

/// Writes a CA certificate (`ca.pem`), a server certificate for the host names and IP addresses in `names`, signed by
/// that CA (`server.pem`), and the server's key (`server.key`).
pub fn write_certificates(dir: &TempDir, names: Vec<String>) {
    let ca_key = KeyPair::generate().expect("a key");
    let key = KeyPair::generate().expect("a key");
    let mut params = CertificateParams::new(vec![]).expect("parameters");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    // OpenSSL takes a certificate with the name of its issuer to be self-signed.
    params.distinguished_name.push(rcgen::DnType::CommonName, "Test CA");
    let root = params.self_signed(&ca_key).expect("a CA certificate");
    let leaf = CertificateParams::new(names).expect("parameters");
    let leaf = leaf.signed_by(&key, &Issuer::new(params, ca_key)).expect("a certificate");
    for (name, pem) in [("ca.pem", root.pem()), ("server.pem", leaf.pem()), ("server.key", key.serialize_pem())] {
        std::fs::write(dir.join(name), pem).expect("write the file");
    }
}
