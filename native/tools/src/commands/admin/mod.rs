//! `skylark admin`: mqadmin's commands, with the same names and flags. Prints tables or JSON.
//!
//! The commands are implemented in the `skylark-admin` crate. This module parses their flags and prints their output.
//!
//! Invariant: a destructive command requires confirmation or `--yes`.

mod send;
pub mod transport;

use std::ffi::OsString;

use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches, Subcommand};
use serde_json::Value;
use skylark_admin::{COMMANDS, CommandOutput, CommandSpec, FLAGS, Invocation};
use skylark_client::ClientConfig;
use skylark_core::ordered::OrdMap;

use super::scope::print_notes;
use crate::args::cluster::ClusterArgs;
use crate::args::credentials::CredentialArgs;
use crate::args::time;
use crate::terminal::confirm::Confirmation;
use crate::terminal::table::{Cell, Table};
use crate::terminal::{CommandError, escape};

/// Help heading for the options that all admin commands share.
const COMMON_HEADING: &str = "Common options";

/// A parsed `skylark admin` subcommand.
#[derive(Debug)]
pub struct Admin {
    name: &'static str,
    matches: ArgMatches,
}

fn build_command(spec: &CommandSpec) -> Command {
    let CommandSpec { name, about, example, .. } = spec;
    let example = format!("Example:\n  skylark admin {name} {example}");
    let flags = spec.flags().map(|flag| {
        let (_, value, help) = FLAGS.iter().find(|entry| entry.0 == flag.name).copied().unwrap_or_default();
        let arg = Arg::new(flag.name).long(flag.name).short(flag.short).help(help).value_name(value);
        let arg = if flag.switch { arg.action(ArgAction::SetTrue) } else { arg.allow_hyphen_values(true) };
        arg.required(flag.required)
    });
    Command::new(*name).about(*about).after_help(example.trim_end().to_owned()).args(flags)
}

impl Subcommand for Admin {
    fn augment_subcommands(command_line: Command) -> Command {
        let shared = |name: &'static str, help: &'static str| {
            Arg::new(name).long(name).help(help).help_heading(COMMON_HEADING).global(true).action(ArgAction::SetTrue)
        };
        let namesrvs = Arg::new("namesrvAddr")
            .short('n')
            .long("namesrvAddr")
            .value_name("HOST:PORT")
            .help("NameServer addresses, separated by `;`")
            .default_value(crate::args::cluster::DEFAULT_NAMESRV)
            .env("NAMESRV_ADDR")
            .value_parser(crate::args::cluster::parse_namesrv_arg)
            .help_heading(crate::args::cluster::CONNECTION_HEADING)
            .global(true);
        CredentialArgs::augment_args(crate::args::cluster::TlsArgs::augment_args(command_line.arg(namesrvs)))
            .subcommand_required(true)
            .arg_required_else_help(true)
            .arg(
                Arg::new("output")
                    .long("output")
                    .value_name("FORMAT")
                    .help("Output format; `-o json` and `-o text` also work")
                    .value_parser(["text", "json"])
                    .default_value("text")
                    .help_heading(COMMON_HEADING)
                    .global(true),
            )
            .arg(shared("json", "Print the result as JSON; the same as `--output json`"))
            .arg(shared("dry-run", "Print the requests that would be sent, without changing anything"))
            .arg(shared("yes", "Skip the confirmation prompt for destructive commands"))
            .subcommands(COMMANDS.iter().map(build_command))
            .subcommand(send::SendMessage::augment_args(Command::new(send::NAME)))
    }

    fn augment_subcommands_for_update(command_line: Command) -> Command {
        Self::augment_subcommands(command_line)
    }

    fn has_subcommand(name: &str) -> bool {
        command_names().any(|known| known == name)
    }
}

fn command_names() -> impl Iterator<Item = &'static str> {
    COMMANDS.iter().map(|spec| spec.name).chain([send::NAME])
}

impl FromArgMatches for Admin {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let parsed = matches.subcommand().and_then(|(name, matches)| {
            Some(Self { name: command_names().find(|known| *known == name)?, matches: matches.clone() })
        });
        parsed.ok_or_else(|| clap::Error::new(clap::error::ErrorKind::MissingSubcommand))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

/// Rewrites `-o json` and `-o text` to use `--output`. clap cannot define `-o` as a global flag, because several
/// mqadmin commands have an `-o` flag of their own. Those flags never take the value `json` or `text`, so the rewrite
/// is unambiguous.
pub fn expand_output_flag(raw_args: impl Iterator<Item = OsString>) -> Vec<OsString> {
    let mut args: Vec<OsString> = raw_args.collect();
    if args.get(1).is_some_and(|arg| arg == "admin") {
        for at in 2..args.len().saturating_sub(1) {
            if args[at] == "-o" && (args[at + 1] == "json" || args[at + 1] == "text") {
                args[at] = "--output".into();
            }
        }
    }
    args
}

impl Admin {
    pub(crate) async fn run(self) -> Result<(), CommandError> {
        if self.name == send::NAME {
            return self.send_message().await;
        }
        if let Some(subject) = COMMANDS.iter().find(|spec| spec.name == self.name).and_then(|spec| spec.destroys) {
            let confirmation = Confirmation { yes: self.flag("yes"), dry_run: self.flag("dry-run") };
            confirmation.ask(&format!("{} cannot be undone.", self.name), self.get(subject).unwrap_or_default())?;
        }
        let invocation = self.cluster()?.invocation(None)?;
        let invocation = Invocation { flags: self.flags()?, dry_run: self.flag("dry-run"), ..invocation };
        let result = invocation.run(self.name).await;
        print_notes(invocation.notes.take());
        self.print_output(result.map_err(CommandError::of_operation)?, &invocation.planned.take());
        Ok(())
    }

    async fn send_message(&self) -> Result<(), CommandError> {
        let message = send::SendMessage::from_arg_matches(&self.matches)?;
        if self.flag("dry-run") {
            let planned = format!("would send one message to topic {}", escape::line(&message.topic));
            self.print_output(CommandOutput::Done(String::new()), &[planned]);
            return Ok(());
        }
        let cluster = self.cluster()?;
        let config = ClientConfig { trace: message.trace == Some(true), ..cluster.client_config()? };
        let client = cluster.connect_with(config).await?;
        let output = message.send(&client.producer("skylark-admin")?).await;
        client.close().await;
        self.print_output(output?, &[]);
        Ok(())
    }

    fn cluster(&self) -> Result<ClusterArgs, CommandError> {
        Ok(ClusterArgs {
            namesrv: self.get("namesrvAddr").unwrap_or_default().into(),
            tls: FromArgMatches::from_arg_matches(&self.matches)?,
            auth: FromArgMatches::from_arg_matches(&self.matches)?,
        })
    }

    fn get(&self, name: &str) -> Option<&str> {
        self.matches.try_get_one::<String>(name).ok().flatten().map(String::as_str)
    }

    fn flag(&self, name: &str) -> bool {
        self.matches.try_get_one::<bool>(name).ok().flatten().copied().unwrap_or(false)
    }

    /// Returns the flag values by name, with times converted to Unix milliseconds.
    fn flags(&self) -> Result<OrdMap<String, String>, CommandError> {
        let mut flags = OrdMap::new();
        for (name, kind, _) in FLAGS {
            let value = match self.get(name) {
                Some(text) if *kind == "TIME" && text != "-1" => {
                    let at = time::parse_past_time(text)
                        .map_err(|reason| CommandError::Usage(format!("--{name}: {reason}")))?;
                    Some(at.0.to_string())
                }
                Some(text) => Some(text.to_owned()),
                None => self.flag(name).then(|| "true".to_owned()),
            };
            flags.extend(value.map(|value| ((*name).to_owned(), value)));
        }
        Ok(flags)
    }

    fn print_output(&self, output: CommandOutput, planned: &[String]) {
        let json = self.flag("json") || self.get("output") == Some("json");
        if self.flag("dry-run") && !planned.is_empty() {
            crate::terminal::print_line(&if json {
                escape::json(&serde_json::json!(planned))
            } else {
                planned.join("\n")
            });
            return;
        }
        match output {
            output if json => drop(crate::terminal::print_line(&escape::json(&output.json()))),
            CommandOutput::Table(_, rows) if rows.is_empty() => drop(crate::terminal::print_line("none")),
            CommandOutput::Table(columns, rows) => {
                let cell = |(column, value): (&&str, &Value)| match value {
                    Value::Number(at) if column.starts_with("last") || *column == "time" => {
                        Cell::age(at.as_i64().unwrap_or(0))
                    }
                    Value::Number(_) => Cell::number(format_cell(value)),
                    Value::String(text) if text.parse::<f64>().is_ok_and(f64::is_finite) => Cell::number(text),
                    Value::String(text) => text.into(),
                    other => other.to_string().into(),
                };
                let mut table = Table::new(columns);
                for row in &rows {
                    table.row(columns.iter().zip(row).map(cell));
                }
                table.print();
            }
            CommandOutput::Value(value) => drop(crate::terminal::print_line(&format_value(&value))),
            CommandOutput::Report(_, tables) => {
                for (index, table) in tables.into_iter().enumerate() {
                    if index > 0 {
                        crate::terminal::print_line("");
                    }
                    self.print_output(table, &[]);
                }
            }
            CommandOutput::Text(text) => drop(crate::terminal::print_line(&escape::lines(&text))),
            CommandOutput::Done(message) => drop(crate::terminal::print_line(&message)),
        }
    }
}

/// Formats a value for a table cell.
fn format_cell(value: &Value) -> String {
    match value {
        Value::String(text) => escape::line(text),
        Value::Number(number) if number.is_f64() => format!("{:.2}", number.as_f64().unwrap_or_default()),
        other => other.to_string(),
    }
}

/// Formats a value as text. A flat object gets one line per field, and an array of strings gets one line per string.
/// Any other value is pretty-printed as JSON.
fn format_value(value: &Value) -> String {
    match value {
        Value::Object(members) if members.values().all(|value| !value.is_object() && !value.is_array()) => {
            let members: Vec<_> = members.iter().map(|(key, value)| (escape::line(key), format_cell(value))).collect();
            let width = members.iter().map(|(key, _)| key.len()).max().unwrap_or(0);
            members.iter().map(|(key, value)| format!("{key:width$}  {value}")).collect::<Vec<_>>().join("\n")
        }
        Value::Array(items) if items.iter().all(Value::is_string) => {
            items.iter().map(format_cell).collect::<Vec<_>>().join("\n")
        }
        other => escape::json_text(&serde_json::to_string_pretty(other).unwrap_or_default()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_o_json_is_rewritten_to_output() {
        let raw_args = ["skylark", "admin", "updateTopic", "-o", "true", "-t", "T", "-o", "json"];
        let args = expand_output_flag(raw_args.into_iter().map(OsString::from));
        assert_eq!(args[3..], ["-o", "true", "-t", "T", "--output", "json"]);
    }

    #[test]
    fn decimals_are_rounded() {
        assert_eq!(format_cell(&serde_json::json!(4.545_454)), "4.55");
    }

    #[test]
    fn every_flag_has_help_and_every_command_has_an_example() {
        let mut admin = Admin::augment_subcommands(Command::new("admin"));
        admin.clone().debug_assert();
        for subcommand in admin.get_subcommands_mut() {
            let help = subcommand.render_long_help().to_string();
            assert!(help.contains("Example:"), "{help}");
            let undocumented =
                subcommand.get_arguments().find(|arg| arg.get_help().is_none_or(|help| help.to_string().is_empty()));
            assert!(undocumented.is_none(), "{}: {undocumented:?}", subcommand.get_name());
        }
    }
}
