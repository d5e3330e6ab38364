//! Reports when a server's certificates and CAs expire: in the log, in the metrics, and to `skylark status`.

use std::fmt::Write as _;
use std::sync::Weak;

use skylark_admin::diagnosis::certificates::{KINDS, WARNING_DAYS};
use skylark_client::internal::tls::{parse_chain, read};
use skylark_core::settings::{TlsClient, TlsServer};
use tokio::sync::watch;
use tracing::warn;
use x509_parser::prelude::{ASN1Time, FromDer as _, X509Certificate};

use crate::server::engine::Engine;
use crate::server::traits::ServerMachine;

const DAY_SECONDS: i64 = 86_400;

/// The end of the validity of one file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Expiry {
    /// One of [`KINDS`].
    kind: &'static str,
    path: String,
    at: ASN1Time,
    /// The number of whole days that remain. It is negative after the expiry.
    days_left: i64,
}

/// The fields of a certificate that decide an expiry.
struct Validity {
    subject: Vec<u8>,
    issuer: Vec<u8>,
    end: ASN1Time,
}

fn parse(pem: &[u8]) -> Vec<Validity> {
    let parse_one = |der: &[u8]| {
        let (_, parsed) = X509Certificate::from_der(der).ok()?;
        let end = parsed.validity().not_after;
        Some(Validity { subject: parsed.subject().as_raw().into(), issuer: parsed.issuer().as_raw().into(), end })
    };
    parse_chain("", pem).unwrap_or_default().iter().filter_map(|der| parse_one(der)).collect()
}

fn chain_end(chain: &[Validity]) -> Option<ASN1Time> {
    chain.iter().map(|certificate| certificate.end).min()
}

/// A CA file can have several CAs. The ones that count have signed the server's own `chain`, if any have.
fn ca_end(cas: &[Validity], chain: &[Validity]) -> Option<ASN1Time> {
    let issuers = cas.iter().filter(|ca| chain.iter().any(|certificate| certificate.issuer == ca.subject));
    issuers.map(|ca| ca.end).max().or_else(|| cas.iter().map(|ca| ca.end).max())
}

/// Lists the expiries of the `server`'s files, whose contents are `in_use`, and of the current files of its `client`.
pub(super) fn list(server: &TlsServer, in_use: &[Vec<u8>; 3], client: &TlsClient) -> Vec<Expiry> {
    let load = |path: &str| if path.is_empty() { Vec::new() } else { parse(&read(path).unwrap_or_default()) };
    let chain = parse(&in_use[0]);
    let client_chain = load(&client.cert);
    let ends = [
        (&server.cert, chain_end(&chain)),
        (&client.trust, ca_end(&load(&client.trust), &chain)),
        (&client.cert, chain_end(&client_chain)),
        (&server.trust, ca_end(&parse(&in_use[2]), &client_chain)),
    ];
    let now = ASN1Time::now().timestamp();
    let expiry = |(kind, (path, end)): (&'static str, (&String, Option<ASN1Time>))| {
        end.map(|at| Expiry { kind, path: path.clone(), at, days_left: (at.timestamp() - now).div_euclid(DAY_SECONDS) })
    };
    KINDS.into_iter().zip(ends).filter_map(expiry).collect()
}

/// Passes each new value of `expiries` to `engine`, and logs the ones that are near.
pub(crate) fn report<M: ServerMachine>(mut expiries: watch::Receiver<Vec<Expiry>>, engine: Weak<Engine<M>>) {
    let publish = move |expiries: &[Expiry]| {
        let Some(engine) = engine.upgrade() else { return };
        let entry = |it: &Expiry| {
            (format!("{}Expiry", it.kind), format!("{} {} {}", it.days_left, it.at.to_datetime().date(), it.path))
        };
        engine.set_driver_info(expiries.iter().map(entry).collect(), "certificates", metrics(expiries));
    };
    publish(&expiries.borrow_and_update());
    tokio::spawn(async move {
        while expiries.changed().await.is_ok() {
            publish(&expiries.borrow_and_update());
        }
    });
}

/// Logs the expiries that are near.
pub(super) fn log(expiries: &[Expiry]) {
    for Expiry { path, at, .. } in expiries.iter().filter(|expiry| expiry.days_left < WARNING_DAYS) {
        warn!("the certificate in {path} is valid only until {}; run `skylark config renew`", at.to_datetime().date());
    }
}

fn metrics(expiries: &[Expiry]) -> String {
    const NAME: &str = "skylark_certificate_expiry_timestamp_seconds";
    let mut text = String::new();
    if !expiries.is_empty() {
        text = format!("# HELP {NAME} Time at which a certificate or CA expires.\n# TYPE {NAME} gauge\n");
    }
    for Expiry { kind, at, .. } in expiries {
        // Writing to memory cannot fail.
        let _ = writeln!(text, "{NAME}{{kind=\"{kind}\"}} {}", at.timestamp());
    }
    text
}
