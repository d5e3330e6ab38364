//! The mqadmin commands, with Apache's names and flags and without I/O. The `skylark` binary and the npm package share
//! them.
//!
//! [`COMMANDS`] lists every command and its flags, and [`Invocation::run`] executes one. The caller supplies the
//! [`Transport`] that carries requests to servers. [`operator`] has the typed operations of Skylark's own commands.
//!
//! Invariant: every request that modifies state goes through `Invocation::send_change`, so a dry run sends none of
//! them.

mod catalog;
mod cluster;
mod commands;
pub mod diagnosis;
mod discovery;
mod fan_out;
mod groups;
mod history;
pub mod json;
mod lite;
mod messages;
pub mod operator;
mod reads;
pub mod settings_file;
pub mod topic_attributes;
mod topics;
mod transport;
mod users;

use std::cell::RefCell;
use std::fmt;
use std::rc::Rc;
use std::str::FromStr;

use serde_json::{Map, Value, json};
use skylark_core::ordered::{OrdMap, OrdSet};
use skylark_core::wire::WireError;
use skylark_core::wire::codes::Code;
use skylark_core::wire::reason::Reason;
use skylark_core::wire::request::Request;
use skylark_core::wire::sign::Credentials;

pub use catalog::CatalogView;
pub use commands::{COMMANDS, CommandSpec, FLAGS, Flag};
pub use fan_out::expected_slaves;
pub use transport::{AdminResponse, Exchange, Transport, send_request};

type Result<T, E = CommandError> = std::result::Result<T, E>;

/// The reason a command failed, with an error message for the user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CommandError {
    /// The command line is invalid.
    Usage(String),
    /// The command was valid but could not be completed.
    Failed(String),
    /// A server refused a request with this response code and reason.
    Refused(Code, Option<Reason>, String),
}

impl CommandError {
    /// Returns the cause of a server's refusal.
    pub fn reason(&self) -> Option<Reason> {
        if let Self::Refused(_, reason, _) = self { *reason } else { None }
    }

    /// Replaces the message. A refusal keeps its code and reason, and any other error becomes a failure.
    #[must_use]
    pub fn reworded(&self, message: String) -> Self {
        match self {
            Self::Refused(code, reason, _) => Self::Refused(*code, *reason, message),
            Self::Usage(_) | Self::Failed(_) => Self::Failed(message),
        }
    }
}

impl fmt::Display for CommandError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Usage(message) | Self::Failed(message) | Self::Refused(.., message) => f.write_str(message),
        }
    }
}

impl std::error::Error for CommandError {}

impl From<WireError> for CommandError {
    fn from(error: WireError) -> Self {
        Self::Failed(format!("cannot parse the server's response: {error}"))
    }
}

impl From<serde_json::Error> for CommandError {
    fn from(error: serde_json::Error) -> Self {
        Self::Failed(format!("the server's response is not valid JSON: {error}"))
    }
}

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

/// Formats a count with its noun: `1 broker`, `3 brokers`.
pub fn pluralize(number: impl TryInto<u64>, noun: &str) -> String {
    match number.try_into().unwrap_or(u64::MAX) {
        1 => format!("1 {noun}"),
        number => format!("{number} {noun}s"),
    }
}

/// Converts attribute changes to the form of a consumer group request: `+name` sets one, and `-name` removes it.
fn signed_attributes(mut attributes: Vec<(String, String)>) -> Vec<(String, String)> {
    for (name, value) in &mut attributes {
        name.insert(0, if value.is_empty() { '-' } else { '+' });
    }
    attributes
}

/// Returns the error for a command that found no broker in `cluster`, or no broker at all.
fn no_brokers(cluster: Option<&str>) -> CommandError {
    let scope = cluster.map(|cluster| format!(" in cluster {cluster}")).unwrap_or_default();
    CommandError::Failed(format!(
        "no broker is registered{scope}; start a broker, or list the registered ones with clusterList"
    ))
}

/// Returns a warning if a broker that removes read queues at once has made `messages` unreadable.
pub fn unreadable_queues_warning(topic: &str, messages: u64) -> Option<String> {
    (messages > 0).then(|| {
        format!(
            "lowering the queue count of {topic} made {} unreadable; if a consumer group still needs them, restore the count",
            pluralize(messages, "message")
        )
    })
}

/// The flags and context of one command execution.
#[derive(Clone)]
pub struct Invocation {
    /// Flag values by long name. A switch has the value `true`. Timestamps are Unix milliseconds.
    pub flags: OrdMap<String, String>,
    /// NameServer addresses, as `HOST:PORT`.
    pub namesrvs: Vec<String>,
    pub transport: Rc<dyn Transport>,
    /// The credentials that sign requests, if any.
    pub credentials: Option<Credentials>,
    /// If set, requests that modify state are recorded in `planned` instead of being sent.
    pub dry_run: bool,
    /// Descriptions of the requests that a dry run skipped.
    pub planned: RefCell<Vec<String>>,
    /// Warnings to show the user in addition to the output.
    pub notes: RefCell<Vec<String>>,
    /// The addresses of the servers that are known to run Apache RocketMQ 4.
    pub version_4: RefCell<OrdSet<String>>,
}

impl Invocation {
    /// Returns an invocation without flags.
    pub fn new(transport: impl Transport + 'static, namesrvs: Vec<String>, credentials: Option<Credentials>) -> Self {
        let flags = OrdMap::new();
        let planned = RefCell::default();
        let notes = RefCell::default();
        let transport = Rc::new(transport);
        Self { flags, namesrvs, transport, credentials, dry_run: false, planned, notes, version_4: RefCell::default() }
    }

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

    fn get(&self, name: &str) -> Option<&str> {
        self.flags.get(name).map(String::as_str)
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

    /// Sends a request to each NameServer in order until one responds. Only `SYSTEM_BUSY` is retried.
    async fn request_namesrv(&self, request: &Request<'_>) -> Result<AdminResponse, CommandError> {
        let mut last_error = CommandError::Usage("no NameServer address; pass one with -n".into());
        for address in &self.namesrvs {
            match self.request_raw(address, request).await {
                Ok(busy) if busy.code == Code::SYSTEM_BUSY => {
                    last_error = CommandError::Refused(busy.code, busy.reason, busy.error_message);
                }
                Ok(response) => return response.into_result(),
                Err(error) => last_error = error,
            }
        }
        Err(last_error)
    }

    /// Sends a request and returns the response, even if it has an error code.
    async fn request_raw(&self, address: &str, request: &Request<'_>) -> Result<AdminResponse, CommandError> {
        let result = self
            .exchange(address, request)
            .await
            .map_err(|reason| transport::no_response(&*self.transport, address, &reason));
        // An address that the user did not give comes from a broker's registration.
        let is_given = self.namesrvs.iter().chain(self.flags.values()).any(|given| given == address);
        result.map_err(|error| match error {
            CommandError::Failed(message) if !is_given && self.transport.suggests_flags() => {
                CommandError::Failed(format!(
                    "{message}; the broker advertises this address, and its --advertise (brokerIP1) setting changes it"
                ))
            }
            other => other,
        })
    }

    async fn request(&self, address: &str, request: &Request<'_>) -> Result<AdminResponse, CommandError> {
        self.request_raw(address, request).await?.into_result()
    }

    /// Sends a request that modifies state. In a dry run, records the request and returns `None` instead.
    async fn send_change(&self, address: &str, request: &Request<'_>) -> Result<Option<AdminResponse>, CommandError> {
        if self.dry_run {
            let name = transport::request_name(request.code());
            self.planned.borrow_mut().push(format!("would send {name} to {address}"));
            return Ok(None);
        }
        self.request_raw(address, request).await?.into_result().map(Some)
    }

    fn note(&self, message: impl Into<String>) {
        self.notes.borrow_mut().push(message.into());
    }
}
