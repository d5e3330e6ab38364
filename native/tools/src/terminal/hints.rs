//! Replaces the generic advice in client and server errors with advice that names this program's flags.
//!
//! A command's error is only text by the time that it is printed, and can come from a library or from Apache's servers.

use skylark_core::wire::reason::Reason;

/// The advice that the client and the admin library give for any failed connection.
const CONNECTION_ADVICE: [&str; 2] = [
    "check the address and that the server is running",
    "check that the server is running, or pass another address with -n or -b",
];

/// Returns the error `message` with its advice adapted to the command line.
pub fn for_cli(message: &str) -> String {
    let with_advice =
        |advice| CONNECTION_ADVICE.iter().fold(message.to_owned(), |text, generic| text.replace(generic, advice));
    match Reason::from_text(message) {
        Some(Reason::UntrustedCertificate) => {
            with_advice("check that the --tls-ca file contains the CA that signed the server's certificate")
        }
        Some(Reason::BadCertificate) => {
            with_advice("check that the server's certificate is valid for this address and has not expired")
        }
        Some(Reason::NoDefaultPermission) => {
            format!("{message}; with ACL 1.0, an admin has all permissions only without topicPerms and groupPerms")
        }
        Some(Reason::NoResponse) => message.replace(
            CONNECTION_ADVICE[1],
            "check that the server is running, and is Skylark or Apache RocketMQ 4.9.1 or later",
        ),
        Some(Reason::NoCredentials) => {
            let advice = "set ROCKETMQ_ACCESS_KEY and ROCKETMQ_SECRET_KEY, or pass --access-key and --secret-key";
            format!("{}; {advice}", message.trim_end_matches('.'))
        }
        _ => message.replace("requires TLS, enable TLS", "requires TLS, pass --tls"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advice_names_the_flags() {
        assert_eq!(
            for_cli("closed (if the server requires TLS, enable TLS)"),
            "closed (if the server requires TLS, pass --tls)"
        );
        assert!(for_cli("username cannot be null.").starts_with("username cannot be null; set ROCKETMQ_ACCESS_KEY"));
        assert!(for_cli(&format!("no response within 15 s; {}", CONNECTION_ADVICE[1])).ends_with("4.9.1 or later"));
        assert!(for_cli("No default permission for topic:T").contains("topicPerms"));
        for generic in CONNECTION_ADVICE {
            let untrusted = for_cli(&format!("invalid peer certificate: UnknownIssuer; {generic}"));
            assert!(untrusted.contains("--tls-ca") && !untrusted.contains("running"), "{untrusted}");
            let refused = format!("Connection refused; {generic}");
            assert_eq!(for_cli(&refused), refused);
        }
    }
}
