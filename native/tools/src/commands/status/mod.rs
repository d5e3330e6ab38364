//! `skylark status`: reports the health of a whole cluster.
//!
//! `skylark_admin::diagnosis` finds the problems, `summary` totals the lag and the dead letters, and `output` prints the
//! result.
//!
//! Invariant: without `--acknowledge`, the command changes nothing.

pub(super) mod bridges;
mod output;
pub mod probe;
mod summary;

use std::time::Duration;

use clap::Args;
use skylark_admin::Invocation;
use skylark_admin::diagnosis::survey::{self, Expected, ReplicaSet, Survey};
use skylark_admin::diagnosis::{Health, diagnose};
use skylark_core::time::Unix;
use skylark_core::wire::request::{Admin, Request};

use self::probe::Patience;
use crate::args::cluster::ClusterArgs;
use crate::args::time;
use crate::terminal::{CommandError, escape, print_line};

/// Options for `skylark status`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    skylark status\n  \
    skylark status --wait 2m\n  \
    skylark status -n '10.0.0.1:9876;10.0.0.2:9876' --expect orders-a,orders-b --json\n\n\
    The exit code is 0 if the cluster is healthy, 3 if it is degraded, and 4 if it is unavailable (it accepts no \
    messages). The exit code is 1 if the health is unknown, for example because the user lacks the Get permission on \
    the cluster.")]
pub struct Status {
    #[command(flatten)]
    cluster: ClusterArgs,
    /// Broker names that must be registered, separated by commas. Without this option, a stopped broker is reported
    /// only while a NameServer remembers it.
    #[arg(long, value_name = "NAMES", value_delimiter = ',', value_parser = clap::builder::NonEmptyStringValueParser::new())]
    expect: Vec<String>,
    /// Time to wait for each response, from 1ms to 10s.
    #[arg(long, value_name = "DURATION", default_value = "3s", value_parser = parse_timeout)]
    timeout: Duration,
    /// Repeat the check until the cluster is healthy, for at most this long, and print the last result.
    #[arg(long, value_name = "DURATION", value_parser = time::parse_std_duration)]
    wait: Option<Duration>,
    /// Acknowledge the lost messages that this run reports, so that later runs omit them.
    #[arg(long)]
    acknowledge: bool,
    /// Print the result as one line of JSON.
    #[arg(long)]
    json: bool,
}

fn parse_timeout(text: &str) -> Result<Duration, String> {
    match time::parse_duration(text)? {
        ms @ 1..=10_000 => Ok(Duration::from_millis(ms as u64)),
        _ => Err("expected a duration from 1ms to 10s".into()),
    }
}

impl Status {
    pub(crate) async fn run(self) -> Result<(), CommandError> {
        let prober = self.cluster.invocation(Some(self.timeout))?;
        let expected: Vec<_> = self.expect.into_iter().map(|name| Expected { name, address: String::new() }).collect();
        let mut patience = Patience::new(self.wait.unwrap_or_default());
        let (survey, diagnosis) = loop {
            let survey = survey::collect(&prober, &expected).await;
            let diagnosis = diagnose(&survey);
            match diagnosis.problems.first() {
                Some(worst) if patience.wait(&worst.message).await => {}
                _ => break (survey, diagnosis),
            }
        };
        let summary = summary::Summary::new(&survey);
        if self.json {
            print_line(&escape::json(&output::to_json(&survey, &diagnosis, &summary)));
        } else {
            output::print(&survey, &diagnosis, &summary);
        }
        if self.acknowledge {
            acknowledge_losses(&prober, &survey).await?;
        }
        std::process::exit(match diagnosis.health {
            Health::Healthy => return Ok(()),
            Health::Unknown => 1,
            Health::Degraded => 3,
            Health::Unavailable => 4,
        })
    }
}

async fn acknowledge_losses(prober: &Invocation, survey: &Survey) -> Result<(), CommandError> {
    for (broker, details) in survey.sets.iter().flat_map(ReplicaSet::responding) {
        let Some(until) = details.losses.iter().map(|loss| Unix(loss.at)).max() else { continue };
        let address = &broker.address;
        let result = prober.request(address, &Request::Admin(Admin::AcknowledgeLosses { until })).await;
        result.map_err(|error| error.reworded(format!("cannot acknowledge the losses: {error}")))?;
        eprint_line!("Acknowledged the losses at {}", escape::line(address));
    }
    Ok(())
}
