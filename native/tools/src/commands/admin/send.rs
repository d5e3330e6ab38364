//! `skylark admin sendMessage`. It needs a producer, so unlike the other admin commands it is not in `skylark-admin`.

use clap::Args;
use serde_json::json;
use skylark_admin::CommandOutput;
use skylark_client::{MessageQueue, OutgoingMessage, Producer, SendOptions};

use crate::terminal::CommandError;

pub(super) const NAME: &str = "sendMessage";

/// Send one message
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  skylark admin sendMessage -t orders -p 'one apple' -k o-1001 -c fruit")]
pub(super) struct SendMessage {
    /// Name of the topic
    #[arg(long, short, value_name = "NAME")]
    pub topic: String,
    /// Message body
    #[arg(long, short = 'p', value_name = "TEXT", allow_hyphen_values = true)]
    body: String,
    /// Message keys, separated by spaces
    #[arg(long, short)]
    key: Option<String>,
    /// Message tag
    #[arg(long, short = 'c', value_name = "TAG")]
    tags: Option<String>,
    /// Name of the broker to send to
    #[arg(long, short, value_name = "NAME")]
    broker: Option<String>,
    /// ID of the queue to send to; requires -b
    #[arg(long, short = 'i', value_name = "N", requires = "broker")]
    qid: Option<i32>,
    /// Publish a message trace [default: false]
    #[arg(long = "msgTraceEnable", short = 'm', value_name = "BOOL")]
    pub trace: Option<bool>,
}

impl SendMessage {
    pub(super) async fn send(&self, producer: &Producer) -> Result<CommandOutput, CommandError> {
        let mut message = OutgoingMessage::new(self.topic.as_str(), self.body.as_str());
        message.tag.clone_from(&self.tags);
        message.keys = self.key.iter().flat_map(|keys| keys.split_whitespace()).map(Into::into).collect();
        let options = SendOptions { queue: self.queue(producer).await?, ..SendOptions::default() };
        let sent = producer.send_with(message, &options).await?;
        let row =
            vec![json!(&*sent.queue.broker), json!(sent.queue.id), json!(sent.status.name()), json!(sent.message_id)];
        Ok(CommandOutput::Table(&["broker", "queue", "status", "msgId"], vec![row]))
    }

    /// Returns the queue that `-b` and `-i` select.
    async fn queue(&self, producer: &Producer) -> Result<Option<MessageQueue>, CommandError> {
        let Some(broker) = &self.broker else { return Ok(None) };
        let queues = producer.queues(&self.topic).await?;
        let queue = queues.into_iter().find(|at| *at.broker == **broker && self.qid.is_none_or(|id| id == at.id));
        queue.map(Some).ok_or_else(|| {
            let topic = &self.topic;
            let id = self.qid.map_or_default(|id| format!(" {id}"));
            CommandError::Failed(format!(
                "topic {topic} has no writable queue{id} on {broker}; see `skylark topic describe {topic}`"
            ))
        })
    }
}
