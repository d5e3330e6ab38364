//! `skylark peers can-stop`: checks that the servers on one host can stop.

use std::time::Duration;

use clap::Args;
use skylark_admin::diagnosis::{stop, survey};
use skylark_tools::args::cluster::ClusterArgs;
use skylark_tools::args::time::parse_std_duration;
use skylark_tools::commands::status::probe::{DEFAULT_TIMEOUT, Patience};
use skylark_tools::terminal::{CommandError, escape, print_line};

use crate::cli::commands::config::parse_name;
use crate::cli::peers::list::HostName;

#[derive(Debug, Args)]
pub(super) struct CanStop {
    /// Name or IP address of the host.
    #[arg(value_parser = parse_name)]
    host: HostName,
    /// Maximum time to wait. With 0s, the command checks once.
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = parse_std_duration)]
    wait: Duration,
    #[command(flatten)]
    cluster: ClusterArgs,
}

impl CanStop {
    pub(super) async fn run(self) -> Result<(), CommandError> {
        let host = &self.host;
        let ips = host.resolve();
        let is_on_host = |address: &str| {
            let other = HostName::of(address);
            other == *host || other.resolve().iter().any(|ip| ips.contains(ip))
        };
        let prober = self.cluster.invocation(Some(DEFAULT_TIMEOUT))?;
        let mut patience = Patience::new(self.wait);
        loop {
            let obstacles = stop::obstacles(&survey::collect(&prober, &[]).await, &is_on_host).ok_or_else(|| {
                CommandError::Usage(format!("the cluster has no server on {host}; see `skylark status`"))
            })?;
            if obstacles.is_empty() {
                print_line(&format!("The cluster stays available if {host} stops now."));
                return Ok(());
            }
            let reasons = obstacles.join("; ");
            if !patience.wait(&reasons).await {
                return Err(CommandError::Failed(escape::line(&format!("do not stop {host}: {reasons}"))));
            }
        }
    }
}
