//! `skylark status`: reports the health of a whole cluster.
//!
//! `survey` asks the servers, `diagnosis`, `replication`, `differences`, `catalog` and `bridges` find the problems,
//! `summary` totals the lag and the dead letters, and `output` prints the result.
//!
//! Invariant: without `--acknowledge` or `--forget`, the command changes nothing. In particular, it never asks for one
//! consumer group's settings, because a broker creates a missing group for that request.

pub(super) mod bridges;
mod catalog;
mod diagnosis;
mod differences;
mod output;
mod probe;
mod replication;
mod summary;
mod survey;
#[cfg(test)]
mod tests;

use std::time::Duration;

use clap::Args;
use skylark_admin::Invocation;
use skylark_admin::operator::Cluster;
use skylark_core::time::Unix;
use skylark_core::wire::request::{Admin, Namesrv, Request};

use self::diagnosis::Health;
use self::probe::Prober;
use self::survey::{ReplicaSet, Survey};
use crate::cli::args::time;
use crate::cli::{ClusterArgs, CommandError, escape, print_line};

/// Options for `skylark status`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    skylark status\n  \
    skylark status -n '10.0.0.1:9876;10.0.0.2:9876' --expect orders-a,orders-b --json\n\n\
    The exit code is 0 if the cluster is healthy, 3 if it is degraded, and 4 if it is unavailable (it accepts no \
    messages). The exit code is 1 if the health is unknown, for example because the user lacks the Get permission on \
    the cluster.")]
pub(crate) struct Status {
    #[command(flatten)]
    cluster: ClusterArgs,
    /// Broker names that must be registered, separated by commas. Without this option, a stopped broker is reported
    /// only while a NameServer remembers it.
    #[arg(long, value_name = "NAMES", value_delimiter = ',', value_parser = clap::builder::NonEmptyStringValueParser::new())]
    expect: Vec<String>,
    /// Time to wait for each response, from 1ms to 10s.
    #[arg(long, value_name = "DURATION", default_value = "3s", value_parser = parse_timeout)]
    timeout: Duration,
    /// Acknowledge the lost messages that this run reports, so that later runs omit them.
    #[arg(long)]
    acknowledge: bool,
    /// Make the NameServers forget a stopped broker before the check. Its lite topics start again on another broker.
    /// Unlike `skylark retire`, this leaves bridges waiting for the broker.
    #[arg(long, value_name = "NAME")]
    forget: Option<String>,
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
        let prober = Prober::new(self.cluster.tls.connector()?, self.cluster.auth.credentials()?, self.timeout);
        if let Some(broker) = &self.forget {
            forget_broker(&prober, &self.cluster.namesrv, broker).await?;
        }
        let survey = survey::collect(&prober, &self.cluster.namesrv).await;
        let diagnosis = diagnosis::diagnose(&survey, &self.expect);
        let summary = summary::collect(&prober, &survey).await;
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

async fn forget_broker(prober: &Prober, namesrvs: &str, broker: &str) -> Result<(), CommandError> {
    for address in namesrvs.split(';') {
        let result = prober.request(address, Request::Namesrv(Namesrv::ForgetBroker { broker })).await;
        result.map_err(|failure| {
            CommandError::Failed(escape::line(&format!("cannot forget {broker} at {address}: {}", failure.reason())))
        })?;
    }
    let invocation = Invocation { namesrvs: namesrvs.split(';').map(String::from).collect(), ..prober.invocation() };
    // Without a registered broker, no catalog can be changed.
    if let Ok(cluster) = Cluster::discover(invocation, &[], None).await {
        cluster.retire_in_catalog(broker).await?;
    }
    Ok(())
}

async fn acknowledge_losses(prober: &Prober, survey: &Survey) -> Result<(), CommandError> {
    for (broker, details) in survey.sets.iter().flat_map(ReplicaSet::responding) {
        let Some(until) = details.losses.iter().map(|loss| Unix(loss.at)).max() else { continue };
        let address = &broker.address;
        let result = prober.request(address, Request::Admin(Admin::AcknowledgeLosses { until })).await;
        result.map_err(|failure| {
            CommandError::Failed(escape::line(&format!(
                "cannot acknowledge the losses at {address}: {}",
                failure.reason()
            )))
        })?;
        eprint_line!("Acknowledged the losses at {}", escape::line(address));
    }
    Ok(())
}
