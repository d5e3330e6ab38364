//! `skylark bench`: measures throughput and latency against any RocketMQ cluster.
//!
//! `resources` creates and deletes the topic and the consumer group, `load` runs the producers and consumers, and
//! `report` holds and prints the measurements.

#![allow(clippy::cast_precision_loss, reason = "statistics do not need exact integers")]

mod load;
mod report;
mod resources;
mod threads;

use std::num::NonZeroU32;
use std::ops::RangeInclusive;
use std::time::Duration;

use clap::Args;
use skylark_client::{Client, ClientConfig};
use skylark_core::record::MAX_BODY;

use self::load::Load;
use self::resources::BenchResources;
use crate::args::cluster::ClusterArgs;
use crate::args::time;
use crate::shutdown::ShutdownSignal;
use crate::terminal::CommandError;

const DEFAULT_DURATION: Duration = Duration::from_secs(10);
/// Signals within this time count as one, because `timeout` signals both the process and its process group.
const REPEATED_SIGNAL_WINDOW: Duration = Duration::from_millis(500);
/// Maximum total size of the bodies in flight.
const MAX_IN_FLIGHT_BYTES: usize = 1 << 30;

/// Options for `skylark bench`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    skylark bench\n  \
    skylark bench --rate 1000 --duration 1m --warm-up 5s\n  \
    skylark bench --size 128 --in-flight 256 --count 1000000 --consumers 0 --json\n\n\
    The benchmark creates a temporary topic and consumer group on every master, and deletes them when it ends. Its \
    messages use disk space until retention removes them, so it stops early if a master's disk is nearly full.\n\n\
    Progress goes to stderr. Ctrl-C stops the run and prints the result so far. The exit code is 1 if a send failed, \
    a message was not received, or the cleanup failed.")]
pub struct Bench {
    #[command(flatten)]
    cluster: ClusterArgs,
    /// Size of each message body in bytes, with an optional suffix K or M, up to 15M.
    #[arg(long, value_name = "BYTES", default_value = "1K", value_parser = parse_size)]
    size: usize,
    /// Maximum number of unacknowledged sends over all producers, up to 65536. Their bodies may total 1 GiB.
    #[arg(long, value_name = "N", default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..=65_536))]
    in_flight: u32,
    /// Send N messages per second instead of as many as possible. Latency then runs from each message's scheduled time.
    #[arg(long, value_name = "N")]
    rate: Option<NonZeroU32>,
    /// Time to measure, up to 30d. Defaults to 10s unless --count is set.
    #[arg(long, value_parser = |text: &str| parse_duration(text, 1..=30 * DAY_MS, "1ms to 30d"))]
    duration: Option<Duration>,
    /// Number of messages to measure.
    #[arg(long, value_name = "N", conflicts_with = "duration", value_parser = clap::value_parser!(u64).range(1..))]
    count: Option<u64>,
    /// Time to send before the measurement starts, up to 1d.
    #[arg(long, value_name = "DURATION", default_value = "0s", value_parser = |text: &str| parse_duration(text, 0..=DAY_MS, "0s to 1d"))]
    warm_up: Duration,
    /// Number of producers, up to 256. Each has its own connections.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=256))]
    producers: u32,
    /// Number of consumers that share the queues, up to 256. With 0, only sends are measured.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(0..=256))]
    consumers: u32,
    /// Number of queues of the temporary topic on each broker, up to 1024.
    #[arg(long, value_name = "N", default_value_t = 4, conflicts_with = "topic", value_parser = clap::value_parser!(i32).range(1..=1024))]
    queues: i32,
    /// Existing topic to use instead of a temporary one. The topic is kept, and its other consumers receive the
    /// benchmark's messages.
    #[arg(long, short, value_name = "TOPIC")]
    topic: Option<String>,
    /// Consumer group to use instead of a temporary one. The group is kept, and its offsets move to the end of the
    /// topic, so no application may use it.
    #[arg(long, short, value_name = "GROUP", requires = "topic")]
    group: Option<String>,
    /// Time after which a send fails, up to 10m. A send behind 16 KiB or more of unconfirmed data gets up to 131s more.
    /// Also the time to wait for the next outstanding message after the last send.
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = |text: &str| parse_duration(text, 1..=600_000, "1ms to 10m"))]
    timeout: Duration,
    /// Print the result as one line of JSON.
    #[arg(long)]
    json: bool,
}

const DAY_MS: i64 = 86_400_000;

fn parse_duration(text: &str, range_ms: RangeInclusive<i64>, range: &str) -> Result<Duration, String> {
    let ms = Some(time::parse_duration(text)?).filter(|ms| range_ms.contains(ms));
    ms.map(|ms| Duration::from_millis(ms as u64)).ok_or_else(|| format!("expected a duration from {range}"))
}

fn parse_size(text: &str) -> Result<usize, String> {
    skylark_core::settings::bytes(text, 1..=MAX_BODY as i64).map_err(|expected| format!("expected {expected}"))
}

impl Bench {
    pub(crate) async fn run(self) -> Result<(), CommandError> {
        self.validate()?;
        let mut stop = ShutdownSignal::install()?;
        let resources = tokio::select! {
            resources = BenchResources::plan(&self) => resources?,
            () = stop.wait() => return Err(interrupted_before_start()),
        };
        let name = resources.run_name.clone();
        tokio::select! {
            result = self.run_with(resources, &mut stop) => result,
            result = wait_for_second_signal() => result.and(Err(CommandError::Failed(format!(
                "skipped the cleanup; delete the topic and the consumer group named {name}, if they exist"
            )))),
        }
    }

    /// Creates the resources, runs the load and deletes the resources.
    async fn run_with(&self, mut resources: BenchResources, stop: &mut ShutdownSignal) -> Result<(), CommandError> {
        // `stop` must not cancel the creation, because a request in flight could take effect after the cleanup.
        let result = match resources.create(self.queues).await {
            Ok(()) => self.measure(&resources, stop).await,
            Err(error) => Err(error),
        };
        match (result, resources.delete().await) {
            (Err(error), Err(cleanup)) => {
                eprint_line!("skylark: {cleanup}");
                Err(error)
            }
            (result, cleanup) => result.and(cleanup),
        }
    }

    fn validate(&self) -> Result<(), CommandError> {
        let Self { size, in_flight, producers, .. } = *self;
        Err(CommandError::Usage(if size.saturating_mul(in_flight as usize) > MAX_IN_FLIGHT_BYTES {
            format!(
                "{in_flight} messages of {size} bytes exceed the limit of 1 GiB in flight; lower --in-flight or --size"
            )
        } else if producers > in_flight {
            format!("{producers} producers need at least as many sends in flight; raise --in-flight")
        } else {
            return Ok(());
        }))
    }

    /// Runs the load and prints the result.
    async fn measure(&self, resources: &BenchResources, stop: &mut ShutdownSignal) -> Result<(), CommandError> {
        let mut load = Load::new(self)?;
        let prepared = tokio::select! {
            prepared = load.prepare(self, resources) => prepared,
            () = stop.wait() => Err(interrupted_before_start()),
        };
        let result = match prepared {
            Ok(()) => {
                let report = load.run(self, resources, stop).await;
                report.print(self, resources);
                report.verdict()
            }
            Err(error) => Err(error),
        };
        load.close().await;
        result
    }

    /// Connects a new client. A send is not retried, so that every failure shows in the result.
    async fn connect(&self) -> Result<Client, CommandError> {
        let config = ClientConfig {
            send_timeout: self.timeout.as_millis() as u64,
            send_retries: 0,
            max_sends: self.in_flight as usize,
            max_send_bytes: 2 * MAX_IN_FLIGHT_BYTES - 1,
            pull_suspend: resources::PULL_SUSPEND.as_millis() as u64,
            ..self.cluster.client_config()?
        };
        self.cluster.connect_with(config).await
    }

    /// Returns the time to measure, or `None` if the run ends after a number of messages.
    fn time_limit(&self) -> Option<Duration> {
        self.duration.or(self.count.is_none().then_some(DEFAULT_DURATION))
    }
}

async fn wait_for_second_signal() -> Result<(), CommandError> {
    ShutdownSignal::install()?.wait().await;
    eprint_line!("stopping");
    tokio::time::sleep(REPEATED_SIGNAL_WINDOW).await;
    let mut second = ShutdownSignal::install()?;
    eprint_line!("press Ctrl-C again to skip the cleanup");
    second.wait().await;
    Ok(())
}

fn interrupted_before_start() -> CommandError {
    CommandError::Failed("interrupted before the first message was sent".into())
}
