//! Reports the certificates and CAs that expire soon.

use skylark_core::ordered::OrdMap;

use super::Problem;
use crate::pluralize;

/// The files whose expiry a server reports, as `KINDExpiry=DAYS DATE PATH`: its certificate, the CA that verifies other
/// servers, its client certificate, and the CA that verifies clients.
pub const KINDS: [&str; 4] = ["certificate", "ca", "clientCertificate", "clientCa"];
/// The number of remaining days below which a file causes a warning. The alert `SkylarkCertificateExpiring` has the same.
pub const WARNING_DAYS: i64 = 30;
/// The number of remaining days below which the cluster is no longer healthy.
const FAILURE_DAYS: i64 = 7;

const REMEDY: &str = "run `skylark config renew DIR` in the place that has ca.key, and copy the files that it names to \
                      each server; replace the certificate of another CA with a new one";

/// Checks the expiries among the `entries` that a server has reported.
pub(super) fn check(server: &str, address: &str, entries: &OrdMap<String, String>, problems: &mut Vec<Problem>) {
    let problem = |kind: &str| {
        let (days, rest) = entries.get(&format!("{kind}Expiry"))?.split_once(' ')?;
        let (date, path) = rest.split_once(' ')?;
        let days = days.parse().ok().filter(|days| *days < WARNING_DAYS)?;
        let when = match days {
            ..0 => format!("expired on {date}"),
            0 => format!("expires within a day, on {date}"),
            _ => format!("expires in {}, on {date}", pluralize(days as u64, "day")),
        };
        let message = format!("{server} uses the certificate {path}, which {when}");
        let problem = Problem::degraded("certificate-expiring", address, message, REMEDY).with("days", days);
        Some(if days < FAILURE_DAYS { problem } else { problem.into_warning() })
    };
    problems.extend(KINDS.into_iter().filter_map(problem));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_expiry_warns_for_30_days_and_fails_in_the_last_week() {
        for (days, expected) in
            [(30, None), (29, Some("warning")), (7, Some("warning")), (6, Some("error")), (-1, Some("error"))]
        {
            let entries = OrdMap::from([("caExpiry".into(), format!("{days} 2030-01-01 /etc/my files/ca.pem"))]);
            let mut problems = Vec::new();
            check("broker a", "a:1", &entries, &mut problems);
            assert_eq!(problems.first().map(Problem::severity), expected, "{days} days");
            assert!(problems.iter().all(|problem| problem.message.contains("/etc/my files/ca.pem")));
        }
    }
}
