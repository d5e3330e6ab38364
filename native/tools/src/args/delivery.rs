//! The flags that set a consumer group's ordering and retries.

use clap::Args;
use skylark_admin::operator::GroupChange;
use skylark_core::wire::body::retry_policy::RetryPolicy;

use super::time::parse_duration;

const EXPONENTIAL: &str = "exponential:";
/// Maximum number of delays in a list, chosen so that the policy's JSON stays within the broker's limit.
const MAX_DELAYS: usize = 128;

/// The settings that both `group create` and `group update` accept. The command must define the argument group
/// `settings`.
#[derive(Debug, Args)]
pub struct DeliverySettings {
    /// Whether the group consumes in order. Turn this on for gRPC consumers of a FIFO topic.
    #[arg(long, value_name = "BOOL", group = "settings")]
    orderly: Option<bool>,
    /// Number of retries before a message becomes a dead letter.
    #[arg(long, value_name = "N", group = "settings", value_parser = clap::value_parser!(i32).range(0..))]
    retry_max_times: Option<i32>,
    /// Delays before a gRPC push consumer retries a message: a list such as `1s,5s,30s`, whose last delay repeats; `exponential:INITIAL,MAX,MULTIPLIER`, such as `exponential:1s,10m,2`; or `default`.
    #[arg(long, value_name = "POLICY", group = "settings", value_parser = parse)]
    retry_policy: Option<RetryPolicy>,
}

impl DeliverySettings {
    pub fn change(&self) -> GroupChange {
        let retry_policy = self.retry_policy.clone();
        GroupChange { orderly: self.orderly, retry_max: self.retry_max_times, retry_policy, ..GroupChange::default() }
    }
}

/// Parses `default`, a list of delays, or `exponential:INITIAL,MAX,MULTIPLIER`.
fn parse(text: &str) -> Result<RetryPolicy, String> {
    if text == "default" {
        return Ok(RetryPolicy::default());
    }
    let duration = |text: &str| parse_duration(text.trim()).map(|ms| ms as u64);
    let Some(parameters) = text.strip_prefix(EXPONENTIAL) else {
        let delays = text.split(',').map(duration).collect::<Result<Vec<_>, _>>();
        return match delays {
            Ok(delays) if delays.len() > MAX_DELAYS => Err(format!("too many delays; list at most {MAX_DELAYS}")),
            Ok(delays) => Ok(RetryPolicy::Customized(delays)),
            Err(error) => {
                Err(format!("{error}; `{EXPONENTIAL}INITIAL,MAX,MULTIPLIER` and `default` are also accepted"))
            }
        };
    };
    let usage = || {
        format!(
            "expected {EXPONENTIAL}INITIAL,MAX,MULTIPLIER with an integer multiplier, such as {EXPONENTIAL}1s,10m,2"
        )
    };
    let [initial, max, multiplier] = parameters.split(',').collect::<Vec<_>>()[..] else { return Err(usage()) };
    let multiplier = multiplier.trim().parse().map_err(|_| usage())?;
    let policy = RetryPolicy::Exponential { initial_ms: duration(initial)?, max_ms: duration(max)?, multiplier };
    // Apply the broker's validation.
    RetryPolicy::parse(&policy.encode())
}

/// Formats a group's stored policy in the syntax of `--retry-policy`. An invalid policy acts as the default.
pub fn format_retry_policy(json: &str) -> String {
    match RetryPolicy::parse(json).unwrap_or_default() {
        policy if policy == RetryPolicy::default() => "default".into(),
        RetryPolicy::Customized(delays) => delays.into_iter().map(format_duration).collect::<Vec<_>>().join(","),
        RetryPolicy::Exponential { initial_ms, max_ms, multiplier } => {
            format!("{EXPONENTIAL}{},{},{multiplier}", format_duration(initial_ms), format_duration(max_ms))
        }
    }
}

/// Formats a duration in the largest unit that represents it exactly.
pub fn format_duration(ms: u64) -> String {
    let mut units = [(86_400_000, "d"), (3_600_000, "h"), (60_000, "m"), (1000, "s")].into_iter();
    let (size, unit) = units.find(|(size, _)| ms > 0 && ms.is_multiple_of(*size)).unwrap_or((1, "ms"));
    format!("{}{unit}", ms / size)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn policies_round_trip() {
        for text in ["default", "0ms,1500ms,90s,2m,1h,2d", "exponential:100ms,10m,3"] {
            assert_eq!(format_retry_policy(&parse(text).expect(text).encode()), text);
        }
    }

    #[test]
    fn errors_show_the_expected_form() {
        for (text, hint) in [
            ("", "`default`"),
            ("1s,5", "invalid duration \"5\""),
            ("exponential:1s", "INITIAL,MAX,MULTIPLIER"),
            ("exponential:1s,1m,1.5", "integer multiplier"),
            ("exponential:1m,1s,2", "max at least initial"),
            (&("1s,".repeat(MAX_DELAYS) + "1s"), "at most 128"),
        ] {
            let error = parse(text).expect_err(text);
            assert!(error.contains(hint), "{error}");
        }
    }
}
