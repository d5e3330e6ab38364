//! `skylark user`: manages users and their permissions on every server that stores them.

use clap::{ArgGroup, Args, Subcommand};
use serde_json::json;
use skylark_admin::json::Json as _;
use skylark_admin::operator::{self, Overlap, PermissionChange, UserChange, UserSettings, parse_action};
use tokio::io::BufReader;

use super::scope::{Scope, print_notes, print_sentence};
use crate::args::time::{format_timestamp, now_ms, parse_duration};
use crate::terminal::confirm::{Confirmation, can_ask};
use crate::terminal::lines::Lines;
use crate::terminal::table::{Cell, Table, Tone, format_age};
use crate::terminal::{CommandError, escape, pluralize, print_line};

/// Options for `skylark user`.
#[derive(Debug, Args)]
#[command(
    arg_required_else_help = true,
    after_help = "Examples:\n  skylark user create alice\n  skylark user grant alice --topic orders --group billing --actions sub\n  skylark user describe alice"
)]
pub struct User {
    #[command(subcommand)]
    command: UserCommand,
}

#[derive(Debug, Subcommand)]
enum UserCommand {
    /// List users. A user that differs between brokers has one row per variant.
    #[command(after_help = "Example:\n  skylark user list")]
    List(Scope),
    /// Show a user's type, status and permissions.
    #[command(after_help = "Example:\n  skylark user describe alice")]
    Describe(Target),
    /// Create a user. Prompts for the password unless an option gives it.
    #[command(
        after_help = "Examples:\n  skylark user create alice\n  skylark user create alice --password-stdin < password.txt"
    )]
    Create(CreateUser),
    /// Change a user's password, type or status, and keep the rest.
    #[command(
        after_help = "Examples:\n  skylark user update alice --password-prompt --overlap 1d\n  skylark user update alice --status disable"
    )]
    Update(UpdateUser),
    /// Delete a user with all permissions. Asks for confirmation.
    #[command(after_help = "Example:\n  skylark user delete alice")]
    Delete(DeleteUser),
    /// Allow or deny actions on resources, in addition to the user's current permissions.
    #[command(after_help = "Example:\n  skylark user grant alice --topic 'orders-*' --actions pub,sub")]
    Grant(Grant),
    /// Remove actions from a user's permissions on resources.
    #[command(after_help = "Example:\n  skylark user revoke alice --topic 'orders-*' --actions pub")]
    Revoke(Revoke),
    /// Close the connections of one token subject, and refuse its earlier tokens. USER is the token role.
    #[command(after_help = "Example:\n  skylark user disconnect web alice")]
    Disconnect {
        #[command(flatten)]
        target: Target,
        /// The tokens' `sub` claim, the values of tokenSubjectClaims joined by `/`, or the subject name.
        subject: String,
    },
}

#[derive(Debug, Args)]
struct Target {
    /// Username (access key).
    #[arg(value_name = "USER")]
    name: String,
    #[command(flatten)]
    scope: Scope,
}

#[derive(Debug, Args)]
#[group(multiple = false)]
struct Password {
    /// The password (secret key). Other local users can see command-line arguments.
    #[arg(long = "password", value_name = "SECRET")]
    text: Option<String>,
    /// Read the password from the first line of standard input.
    #[arg(long = "password-stdin")]
    stdin: bool,
    /// Prompt for the password.
    #[arg(long = "password-prompt")]
    prompt: bool,
}

#[derive(Debug, Args)]
struct CreateUser {
    #[command(flatten)]
    password: Password,
    /// User type. A super user has all permissions.
    #[arg(long = "type", value_name = "TYPE", value_parser = ["normal", "super"], default_value = "normal")]
    kind: String,
    #[command(flatten)]
    target: Target,
}

#[derive(Debug, Args)]
struct UpdateUser {
    #[command(flatten)]
    password: Password,
    /// Time for which the old password also stays valid, such as 1d. Without a new password, this changes the remaining
    /// time, and 0s ends it [default: none].
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    overlap: Option<i64>,
    /// User type. A super user has all permissions.
    #[arg(long = "type", value_name = "TYPE", value_parser = ["normal", "super"])]
    kind: Option<String>,
    /// Enable or disable the user. Servers refuse all requests of a disabled user.
    #[arg(long, value_parser = ["enable", "disable"])]
    status: Option<String>,
    #[command(flatten)]
    target: Target,
}

#[derive(Debug, Args)]
struct DeleteUser {
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    target: Target,
}

#[derive(Debug, Args)]
struct Resources {
    /// Topic name, `PREFIX*`, `*` or `PARENT/LITE_TOPIC`; can be repeated. `${sub}` stands for a token's subject,
    /// and `PARENT/${grant}` for the lite topics that a token grants.
    #[arg(long, short)]
    topic: Vec<String>,
    /// Consumer group name, `PREFIX*` or `*`; can be repeated.
    #[arg(long, short)]
    group: Vec<String>,
    /// Any resource, such as `Cluster:DefaultCluster`, or `*` for all; can be repeated.
    #[arg(long)]
    resource: Vec<String>,
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("granted").args(["topic", "group", "resource", "console"]).required(true).multiple(true))]
struct Grant {
    /// Grant what the console needs to show the whole cluster and all messages, without the right to change anything.
    #[arg(long, conflicts_with_all = ["topic", "group", "resource", "actions", "deny"])]
    console: bool,
    #[command(flatten)]
    resources: Resources,
    /// Comma-separated actions: pub, sub, create, update, delete, get, list or all.
    #[arg(long, value_name = "LIST", value_delimiter = ',', value_parser = parse_action, required_unless_present = "console")]
    actions: Vec<String>,
    /// Deny the actions instead of allowing them.
    #[arg(long)]
    deny: bool,
    /// Comma-separated IP addresses or CIDR ranges. Limits all of the user's actions on the resources to these clients.
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    source_ip: Vec<String>,
    #[command(flatten)]
    target: Target,
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("resources").args(["topic", "group", "resource"]).required(true).multiple(true))]
struct Revoke {
    #[command(flatten)]
    resources: Resources,
    /// Comma-separated actions: pub, sub, create, update, delete, get, list or all.
    #[arg(long, value_name = "LIST", value_delimiter = ',', value_parser = parse_action, default_value = "all")]
    actions: Vec<String>,
    #[command(flatten)]
    target: Target,
}

impl User {
    pub(crate) async fn run(self) -> Result<(), CommandError> {
        let user_type = |kind: &str| if kind == "super" { "Super" } else { "Normal" };
        match self.command {
            UserCommand::List(scope) => list(&scope).await,
            UserCommand::Describe(target) => target.describe().await,
            UserCommand::Create(CreateUser { password, kind, target }) => {
                let password = Password { prompt: true, ..password }.read().await?;
                let settings = UserSettings {
                    password: password.as_deref(),
                    kind: Some(user_type(&kind)),
                    ..UserSettings::default()
                };
                target.change("Created", UserChange::Create(settings)).await
            }
            UserCommand::Update(UpdateUser { password, overlap, kind, status, target }) => {
                let settings = UserSettings {
                    password: None,
                    kind: kind.as_deref().map(user_type),
                    status: status.as_deref(),
                    overlap_ms: overlap,
                };
                if UserChange::Update(settings).can_lock_out() {
                    target.scope.discover(&[], None).await?.refuse_lockout(&target.name).await?;
                }
                if overlap > Some(0) {
                    target.scope.discover(&[], None).await?.check_overlap_support().await?;
                }
                let password = password.read().await?;
                if password.is_none() && overlap.is_none() && kind.is_none() && status.is_none() {
                    let reason = "no change given; pass --password-prompt, --password-stdin, --type or --status";
                    return Err(CommandError::Usage(reason.into()));
                }
                let change = UserChange::Update(UserSettings { password: password.as_deref(), ..settings });
                target.change("Updated", change).await?;
                if overlap.is_some() && !target.scope.json {
                    target.print_overlap_end().await;
                }
                Ok(())
            }
            UserCommand::Disconnect { target, subject } => {
                target.change(&format!("Disconnected subject {subject} of"), UserChange::Disconnect(&subject)).await
            }
            UserCommand::Delete(delete) => delete.run().await,
            UserCommand::Grant(Grant { console: true, source_ip, target, .. }) => {
                target.grant_console(&source_ip).await
            }
            UserCommand::Grant(Grant { resources, actions, deny, source_ip, target, .. }) => {
                let verb = format!("{} {} on", if deny { "Denied" } else { "Granted" }, actions.join(","));
                let change = PermissionChange::Grant { actions, is_allowed: !deny, source_ips: source_ip };
                target.change_permissions(&verb, &resources, &change).await
            }
            UserCommand::Revoke(Revoke { resources, actions, target }) => {
                let verb = format!("Revoked {} on", actions.join(","));
                target.change_permissions(&verb, &resources, &PermissionChange::Revoke { actions }).await
            }
        }
    }
}

impl Password {
    /// Returns the password from the selected source, or `None` if there is none.
    async fn read(self) -> Result<Option<String>, CommandError> {
        let usage = |reason: &str| CommandError::Usage(reason.into());
        let password = if let Some(text) = self.text {
            text
        } else if self.stdin {
            let line = Lines::new(BufReader::new(tokio::io::stdin())).next().await?.unwrap_or_default();
            String::from_utf8(line).map_err(|_| usage("the password is not valid UTF-8"))?
        } else if !self.prompt {
            return Ok(None);
        } else if can_ask() {
            let password = rpassword::prompt_password("New password: ")?;
            if rpassword::prompt_password("Repeat the password: ")? != password {
                return Err(usage("the passwords do not match; nothing was changed"));
            }
            password
        } else {
            return Err(usage("cannot prompt for a password without a terminal; pass --password-stdin"));
        };
        if password.trim().is_empty() { Err(usage("the password is empty")) } else { Ok(Some(password)) }
    }
}

fn kind(user: &operator::User) -> &'static str {
    if user.is_super { "super" } else { "normal" }
}

fn status(user: &operator::User) -> Cell {
    if user.is_enabled { "enabled".into() } else { Cell::from("disabled").tone(Tone::Bad) }
}

async fn list(scope: &Scope) -> Result<(), CommandError> {
    let cluster = scope.discover(&[], None).await?;
    let mut users = cluster.users(None).await;
    let masters = cluster.broker_names();
    let others = if masters.is_empty() { Vec::new() } else { cluster.add_other_users(&mut users).await? };
    let all: Vec<_> = masters.iter().copied().chain(others.iter().map(String::as_str)).collect();
    let mut json = json!({ "users": users.to_json(), "brokers": masters, "servers": all });
    for (user, (_, servers)) in json["users"].as_array_mut().into_iter().flatten().zip(&users) {
        user["brokers"] = servers.iter().map(String::as_str).filter(|server| masters.contains(server)).collect();
        user["servers"] = json!(servers);
    }
    scope.report(&cluster, json, || {
        let mut table = Table::new(&["USER", "TYPE", "STATUS", "PERMISSIONS", "SERVERS"]);
        for (user, servers) in &users {
            let tone = if servers.len() < all.len() { Tone::Warning } else { Tone::Plain };
            let servers = Cell::from(servers.join(", ")).tone(tone);
            table.row([(&user.name).into(), kind(user).into(), status(user), user.permissions.len().into(), servers]);
        }
        table.print();
    })
}

impl Target {
    async fn describe(&self) -> Result<(), CommandError> {
        let cluster = self.scope.discover(&[], None).await?;
        let users = cluster.users(Some(&self.name)).await;
        let Some((_, brokers)) = users.first() else { return Err(cluster.not_found("user", &self.name).into()) };
        if brokers.len() < cluster.brokers().len() {
            print_notes(vec![format!("user {} is not the same on {}", self.name, cluster.broker_names().join(", "))]);
        }
        let overlap = cluster.overlap(&self.name, now_ms()).await;
        let mut json = json!({ "users": users.to_json(), "brokers": cluster.broker_names() });
        if let Some(Overlap { until, clients }) = &overlap {
            let clients = clients.iter().map(|(address, at)| json!({ "address": address, "lastUsedAt": at }));
            json["oldPassword"] = json!({ "validUntil": until, "clients": clients.collect::<Vec<_>>() });
        }
        self.scope.report(&cluster, json, || {
            for (index, (user, brokers)) in users.iter().enumerate() {
                if index > 0 {
                    print_line("");
                }
                print_user(user, brokers);
            }
            overlap.iter().for_each(print_overlap);
        })
    }

    async fn print_overlap_end(&self) {
        // The command's own password may have just ended.
        let Ok(cluster) = self.scope.discover(&[], None).await else { return };
        let name = &self.name;
        print_sentence(&match cluster.overlap(name, now_ms()).await {
            Some(Overlap { until, .. }) => format!(
                "The old password is valid until {}. `skylark user describe {name}` lists the clients that use it.",
                format_timestamp(until)
            ),
            None => "No old password is valid.".into(),
        });
    }

    async fn change(&self, verb: &str, change: UserChange<'_>) -> Result<(), CommandError> {
        let invocation = self.scope.invocation()?;
        let result = invocation.change_user(&self.name, change).await;
        print_notes(invocation.notes.take());
        self.print_change(verb, &result?);
        Ok(())
    }

    async fn change_permissions(
        &self,
        verb: &str,
        Resources { topic, group, resource }: &Resources,
        change: &PermissionChange,
    ) -> Result<(), CommandError> {
        let normalize = |resource: &String| operator::normalize_resource(resource);
        let topics = topic.iter().map(|name| format!("Topic:{name}"));
        let groups = group.iter().map(|name| format!("Group:{name}"));
        let resources: Vec<_> = topics.chain(groups).chain(resource.iter().map(normalize)).collect();
        let invocation = self.scope.invocation()?;
        let result = invocation.change_permissions(&self.name, &resources, change).await;
        print_notes(invocation.notes.take());
        self.print_change(&format!("{verb} {} for", resources.join(", ")), &result?);
        Ok(())
    }

    /// Consuming needs `Sub` on a group too, and the tools group has no offsets that an application depends on.
    async fn grant_console(&self, source_ips: &[String]) -> Result<(), CommandError> {
        let invocation = self.scope.invocation()?;
        let mut servers = Vec::new();
        for (resource, actions) in [
            ("Cluster:*", "Get List"),
            ("Group:*", "Get List"),
            ("Group:TOOLS_CONSUMER", "Get Sub"),
            ("Topic:*", "Get List Sub"),
        ] {
            let actions = actions.split(' ').map(String::from).collect();
            let change = PermissionChange::Grant { actions, is_allowed: true, source_ips: source_ips.into() };
            invocation.notes.take();
            servers = invocation.change_permissions(&self.name, &[resource.into()], &change).await?;
        }
        print_notes(invocation.notes.take());
        self.print_change("Granted read access to the console for", &servers);
        Ok(())
    }

    fn print_change(&self, verb: &str, servers: &[String]) {
        if self.scope.json {
            print_line(&escape::json(
                &json!({ "user": self.name, "servers": servers, "complete": true, "errors": [] }),
            ));
        } else {
            print_sentence(&format!("{verb} user {} on {}.", self.name, servers.join(", ")));
        }
    }
}

fn print_overlap(Overlap { until, clients }: &Overlap) {
    let usage =
        if clients.is_empty() { "No running broker has seen it in use." } else { "These clients have used it:" };
    print_line(&format!("\nThe old password is valid until {}. {usage}", format_timestamp(*until)));
    let mut table = Table::new(&["CLIENT", "LAST USE"]);
    for (address, at) in clients {
        table.row([address.into(), format_age(now_ms(), *at).into()]);
    }
    if !clients.is_empty() {
        table.print();
    }
}

fn print_user(user: &operator::User, brokers: &[String]) {
    let mut summary = Table::default();
    summary.field("User", &user.name);
    summary.field("Type", kind(user));
    summary.field("Status", status(user));
    summary.field("Brokers", brokers.join(", "));
    summary.print();
    let mut table = Table::new(&["RESOURCE", "DECISION", "ACTIONS", "SOURCE-IPS"]);
    for entry in &user.permissions {
        let (decision, tone) = if entry.is_allowed { ("allow", Tone::Good) } else { ("deny", Tone::Bad) };
        let decision = Cell::from(format!("{decision}{}", if entry.is_fallback { " (fallback)" } else { "" }));
        let sources = if entry.source_ips.is_empty() { "any".into() } else { entry.source_ips.join(",") };
        table.row([(&entry.resource).into(), decision.tone(tone), entry.actions.join(",").into(), sources.into()]);
    }
    table.print_section();
}

impl DeleteUser {
    async fn run(self) -> Result<(), CommandError> {
        let Target { name, scope } = &self.target;
        let dry_run = self.confirmation.dry_run;
        let cluster = scope.discover(&[], None).await?;
        let users = cluster.users(Some(name)).await;
        if users.is_empty() && !cluster.cmd.has_user(name).await? {
            return Err(cluster.not_found("user", name).into());
        }
        cluster.refuse_lockout(name).await?;
        let servers = cluster.servers_with_initial_user(name).await?.join(", ");
        if !servers.is_empty() && !cluster.catalog().await.is_some_and(|view| view.status.shares_users) {
            print_notes(vec![format!(
                "warning: {name} is the initAuthenticationUser of {servers}. In a cluster without a catalog, a restart \
                 recreates the user with its original password; remove that setting, or disable the user instead"
            )]);
        }
        let permissions = users.iter().map(|(user, _)| user.permissions.len()).max().unwrap_or(0);
        let brokers: usize = users.iter().map(|(_, brokers)| brokers.len()).sum();
        let effect =
            format!("user {name} with {} on {}", pluralize(permissions, "permission"), pluralize(brokers, "broker"));
        if dry_run {
            let json = json!({ "user": name, "dryRun": true, "users": users.to_json() });
            return scope.report(&cluster, json, || print_sentence(&format!("Would delete {effect}.")));
        }
        self.confirmation.ask(&format!("This deletes {effect}."), name)?;
        self.target.change("Deleted", UserChange::Delete).await
    }
}
