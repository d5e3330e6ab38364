//! `skylark peers rekey`: changes the inner credentials of a cluster from `skylark config init`.
//!
//! The inner access key becomes a super user, whose password change has an overlap. Every server therefore accepts both
//! secrets while the hosts get the new file.
//!
//! Invariant: the new secret is saved before the cluster learns it, so a repeated command uses the same one.

use std::fs;
use std::path::{Path, PathBuf};

use clap::Args;
use skylark_admin::operator::{Cluster, UserChange, UserSettings};
use skylark_core::auth::credentials;
use skylark_core::settings::properties;
use skylark_core::wire::request::Request;
use skylark_core::wire::sign::Credentials;
use skylark_tools::args::cluster::ClusterArgs;
use skylark_tools::args::paths;
use skylark_tools::args::time::{format_timestamp, now_ms, parse_duration};
use skylark_tools::commands::scope::check_plan;
use skylark_tools::random::random_hex;
use skylark_tools::terminal::{CommandError, print_line};

use crate::cli::commands::config::{SETTINGS, replace_file};

const KEY: &str = "innerClientAuthenticationCredentials";
/// Has the new secret until the settings do.
const PENDING: &str = "inner.pending";

#[derive(Debug, Args)]
pub(super) struct Rekey {
    /// Directory that `skylark config init` wrote.
    #[arg(value_parser = paths::parser())]
    dir: PathBuf,
    /// Time for which the servers also accept the old secret. Copy the new settings to all hosts within it.
    #[arg(long, value_name = "DURATION", default_value = "1d", value_parser = parse_duration)]
    overlap: i64,
    #[command(flatten)]
    cluster: ClusterArgs,
}

impl Rekey {
    pub(super) async fn run(self) -> Result<(), CommandError> {
        if self.overlap < 60_000 {
            return Err(CommandError::Usage("--overlap must be at least 1m, so that you can copy the settings".into()));
        }
        let (text, old) = read_settings(&self.dir)?;
        let user = &old.access_key;
        let cluster = Cluster::discover(self.cluster.invocation(None)?, &[], None).await?;
        cluster.check_overlap_support().await?;
        let pending = self.dir.join(PENDING);
        let dir = self.dir.display();
        if !pending.exists() {
            if let Some(overlap) = cluster.overlap(user, now_ms()).await {
                print_line(&format!(
                    "Nothing was changed: the previous secret is valid until {}. If `skylark user describe {user}` lists a \
                     host, copy {dir}/server to it. To end the overlap, run `skylark user update {user} --overlap 0s`.",
                    format_timestamp(overlap.until)
                ));
                return Ok(());
            }
            for broker in cluster.brokers().iter().take(1) {
                check_directory(&self.dir, &self.cluster, &broker.address).await?;
            }
            self.write_private(&pending, &random_hex()?)?;
        }
        let secret = fs::read_to_string(&pending)?;
        if secret != old.secret.reveal() {
            self.change_password(&cluster, &old, &secret).await?;
            let former = self.dir.join(format!("inner-until-{}.conf", now_ms() / 1000));
            self.write_private(&former, &(line(user, old.secret.reveal()) + "\n"))?;
            print_line(&format!("Saved the old secret in {}, because earlier backups need it.", former.display()));
            let new_line = line(user, &secret);
            let lines: Vec<_> =
                text.lines().map(|it| if it.trim_start().starts_with(KEY) { &new_line } else { it }).collect();
            self.write_private(&self.dir.join(SETTINGS), &(lines.join("\n") + "\n"))?;
        }
        fs::remove_file(pending)?;
        let until = cluster.overlap(user, now_ms()).await.map_or_else(|| now_ms() + self.overlap, |it| it.until);
        print_line(&format!(
            "The servers accept both secrets until {}. Next:\n  \
             1. Copy {dir}/server to all hosts. They reload it without a restart.\n  \
             2. Run `skylark user describe {user}`, which lists the hosts that use the old secret.",
            format_timestamp(until)
        ));
        Ok(())
    }

    async fn change_password(&self, cluster: &Cluster, old: &Credentials, new: &str) -> Result<(), CommandError> {
        let user = &old.access_key;
        let exists = !cluster.users(Some(user)).await.is_empty();
        check_plan(cluster, false)?;
        let invocation = self.cluster.invocation(None)?;
        let settings =
            UserSettings { password: Some(old.secret.reveal()), kind: Some("Super"), ..UserSettings::default() };
        // A restore can have brought back an earlier password, which must not be the one that stays valid.
        if cluster.overlap(user, now_ms()).await.is_none() {
            let change = if exists { UserChange::Update(settings) } else { UserChange::Create(settings) };
            invocation.change_user(user, change).await?;
        }
        let change =
            UserChange::Update(UserSettings { password: Some(new), overlap_ms: Some(self.overlap), ..settings });
        Ok(invocation.change_user(user, change).await.map(drop)?)
    }

    fn write_private(&self, path: &Path, text: &str) -> Result<(), CommandError> {
        replace_file(path, text, fs::metadata(self.dir.join(SETTINGS))?.permissions())
    }
}

fn read_settings(dir: &Path) -> Result<(String, Credentials), CommandError> {
    let path = dir.join(SETTINGS);
    let invalid = |cause: String| {
        let path = path.display();
        CommandError::Usage(format!("cannot use {path}: {cause}; pass the directory of `skylark config init`"))
    };
    let text = fs::read_to_string(&path).map_err(|error| invalid(error.to_string()))?;
    let value = properties(&text).into_iter().rfind(|it| it.key == KEY).map_or_default(|it| it.value);
    let inner = credentials(&value).ok().flatten().ok_or_else(|| invalid(format!("it has no valid {KEY}")))?;
    Ok((text, inner))
}

/// Fails if the directory belongs to another cluster than the broker at this address, or is an outdated copy.
pub(super) async fn check_directory(dir: &Path, cluster: &ClusterArgs, broker: &str) -> Result<(), CommandError> {
    let mut invocation = cluster.invocation(None)?;
    invocation.credentials = Some(read_settings(dir)?.1);
    match invocation.request(broker, &Request::BrokerInfo).await {
        Err(error) if error.is_denial() => Err(CommandError::Failed(format!(
            "nothing was changed, because the cluster refuses the inner credentials in {} ({error}); pass the directory from \
             which its hosts got their files",
            dir.display()
        ))),
        result => Ok(result.map(drop)?),
    }
}

fn line(access_key: &str, secret: &str) -> String {
    format!("{KEY}={}", serde_json::json!({ "accessKey": access_key, "secretKey": secret }))
}
