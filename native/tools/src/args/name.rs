//! The name of a topic or a consumer group, which a command accepts both as an argument and as a flag.

use clap::Args;

/// A topic name, given as `TOPIC` or `--topic TOPIC`.
#[derive(Clone, Debug, Args)]
#[group(required = true, multiple = false)]
pub struct TopicName {
    /// Topic name.
    #[arg(value_name = "TOPIC")]
    topic_argument: Option<String>,
    /// Topic name, as an alternative to the argument.
    #[arg(long = "topic", short = 't', value_name = "TOPIC")]
    topic_flag: Option<String>,
}

impl TopicName {
    pub fn get(&self) -> &str {
        self.topic_argument.as_deref().or(self.topic_flag.as_deref()).unwrap_or_default()
    }
}
