//! The mqadmin commands. Each parses Apache's flags, and presents its result in Apache's format.

/// Builds a row of a [`CommandOutput::Table`].
macro_rules! row {
    ($($cell:expr),* $(,)?) => { vec![$(serde_json::json!($cell)),*] };
}

mod cluster;
mod commands;
mod groups;
mod history;
mod lite;
mod messages;
mod selection;
mod topics;
mod users;

use std::str::FromStr;

use serde_json::{Map, Value, json};

use crate::{CommandError, Invocation};
pub use commands::{COMMANDS, CommandSpec, FLAGS, Flag};

/// The result of a successful command.
#[derive(Clone, Debug, PartialEq)]
pub enum CommandOutput {
    /// Column names and rows.
    Table(&'static [&'static str], Vec<Vec<Value>>),
    /// An arbitrary JSON value.
    Value(Value),
    /// A JSON value, and the tables that summarize it for a terminal.
    Report(Value, Vec<CommandOutput>),
    /// Multi-line text, exactly as a client reported it.
    Text(String),
    /// A confirmation message.
    Done(String),
}

impl CommandOutput {
    /// Converts the output to its machine-readable JSON form.
    pub fn json(self) -> Value {
        match self {
            Self::Table(columns, rows) => {
                let object =
                    |row: Vec<Value>| columns.iter().map(|column| (*column).to_owned()).zip(row).collect::<Map<_, _>>();
                json!(rows.into_iter().map(object).collect::<Vec<_>>())
            }
            Self::Value(value) | Self::Report(value, _) => value,
            Self::Text(text) => json!([text]),
            Self::Done(message) => json!({ "done": message }),
        }
    }
}

impl Invocation {
    /// Runs the command with the given name from [`COMMANDS`].
    ///
    /// # Errors
    /// [`CommandError::Usage`] for an unknown command or invalid flags, [`CommandError::Refused`] if a server
    /// refuses a request, and [`CommandError::Failed`] for any other failure.
    pub async fn run(&self, name: &str) -> Result<CommandOutput, CommandError> {
        let Some(spec) = COMMANDS.iter().find(|spec| spec.name == name) else {
            return Err(CommandError::Usage(format!("unknown command {name:?}; see `skylark admin --help`")));
        };
        if let Some(unknown) = self.flags.keys().find(|given| !spec.flags().any(|flag| flag.name == **given)) {
            let valid_flags: Vec<&str> = spec.flags().map(|flag| flag.name).collect();
            return Err(CommandError::Usage(format!(
                "{name} has no flag --{unknown}; valid flags: {}",
                valid_flags.join(", ")
            )));
        }
        if let Some(missing) = spec.flags().find(|flag| flag.required && !self.flags.contains_key(flag.name)) {
            return Err(CommandError::Usage(format!("missing required flag --{}", missing.name)));
        }
        Ok(match name {
            "clusterList" => cluster::list(self).await?,
            "brokerStatus" => cluster::status(self).await?,
            "getBrokerConfig" => cluster::broker_config(self).await?,
            "updateBrokerConfig" => cluster::update_broker_config(self).await?,
            "haStatus" => cluster::ha_status(self).await?,
            "brokerHistory" => history::broker_history(self).await?,
            "departedBrokers" => history::departed_brokers(self).await?,
            "addMember" => cluster::add_member(self).await?,
            "removeMember" => cluster::remove_member(self).await?,
            "wipeWritePerm" | "addWritePerm" => cluster::write_perm(self, name == "wipeWritePerm").await?,
            "cleanExpiredCQ" | "cleanUnusedTopic" | "deleteExpiredCommitLog" => cluster::clean(self, name).await?,
            "getNamesrvConfig" => cluster::namesrv_config(self).await?,
            "updateNamesrvConfig" | "updateKvConfig" | "deleteKvConfig" => cluster::update_namesrvs(self, name).await?,
            "topicList" => topics::list(self).await?,
            "topicRoute" => topics::route(self).await?,
            "topicClusterList" => topics::clusters(self).await?,
            "topicStatus" => topics::status(self).await?,
            "updateTopic" => topics::update(self).await?,
            "updateTopicPerm" => topics::update_perm(self).await?,
            "deleteTopic" => topics::delete(self).await?,
            "statsAll" => topics::stats_all(self).await?,
            "queryCq" => topics::queue(self).await?,
            "updateSubGroup" => groups::update(self).await?,
            "deleteSubGroup" => groups::delete(self).await?,
            "getConsumerConfig" => groups::config(self).await?,
            "consumerProgress" => groups::progress(self).await?,
            "brokerConsumeStats" => groups::broker_stats(self).await?,
            "consumerConnection" => groups::consumers(self).await?,
            "producerConnection" => groups::producers(self).await?,
            "producer" => groups::all_producers(self).await?,
            "consumerStatus" => groups::status(self).await?,
            "cloneGroupOffset" => groups::clone_offsets(self).await?,
            "setConsumeMode" => groups::set_mode(self).await?,
            "resetOffsetByTime" | "skipAccumulatedMessage" => {
                groups::reset(self, name == "skipAccumulatedMessage").await?
            }
            "queryMsgById" | "queryMsgByUniqueKey" => messages::by_id(self, name == "queryMsgById").await?,
            "queryMsgByKey" => messages::by_key(self).await?,
            "queryMsgByOffset" => messages::by_offset(self).await?,
            "getBrokerLiteInfo" => lite::broker_info(self).await?,
            "getParentTopicInfo" | "getLiteTopicInfo" | "getLiteClientInfo" | "getLiteGroupInfo" => {
                lite::inspect(self, name).await?
            }
            "triggerLiteDispatch" => lite::dispatch(self).await?,
            "getUser" | "listUser" => users::users(self).await?,
            "getAcl" | "listAcl" => users::acls(self, name == "getAcl").await?,
            _ => users::change(self, name).await?,
        })
    }

    /// Requires `-b` or `-c`, for commands that would otherwise modify every broker.
    fn require_target(&self) -> Result<(), CommandError> {
        if self.get("brokerAddr").is_some() || self.get("clusterName").is_some() {
            return Ok(());
        }
        Err(CommandError::Usage(
            "no broker selected; pass --brokerAddr (-b HOST:PORT) for one broker or --clusterName (-c NAME) for a whole cluster".into(),
        ))
    }

    fn require(&self, name: &str) -> Result<&str, CommandError> {
        self.get(name).ok_or_else(|| CommandError::Usage(format!("missing required flag --{name}")))
    }

    /// Parses `--attributes`. A removed attribute has an empty value.
    fn attributes(&self) -> Result<Vec<(String, String)>, CommandError> {
        let parse = |item: &str| {
            let set = item.strip_prefix('+').and_then(|item| item.split_once('='));
            let (key, value) = set.or_else(|| Some((item.strip_prefix('-')?, ""))).ok_or_else(|| {
                CommandError::Usage(format!(
                    "invalid attribute {item:?}; use +key=value to set an attribute or -key to remove it"
                ))
            })?;
            Ok((key.to_owned(), value.to_owned()))
        };
        let items = self.get("attributes").unwrap_or_default().split(',').map(str::trim);
        items.filter(|item| !item.is_empty()).map(parse).collect()
    }

    fn is_set(&self, name: &str) -> bool {
        self.get(name) == Some("true")
    }

    /// Parses the value of a flag, or returns `default` if the flag is absent.
    fn parsed<T: FromStr>(&self, name: &str, default: T) -> Result<T, CommandError> {
        let Some(text) = self.get(name) else { return Ok(default) };
        let kind = if std::any::type_name::<T>() == "bool" { "true or false" } else { "an integer" };
        text.trim()
            .parse()
            .map_err(|_| CommandError::Usage(format!("invalid value {text:?} for --{name}: expected {kind}")))
    }
}
