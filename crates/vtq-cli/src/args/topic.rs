//! `vtq topic`.

use std::time::Duration;

use clap::Subcommand;
use serde_json::Value;
use vtq::QueueName;

use super::duration::duration;
use super::list::backoff;
use super::number::whole;

/// Publish messages to every queue that subscribes to a topic.
///
/// A topic is a sequence of words separated by dots, such as order.paid. In a pattern, `*` matches one word, and `#` matches
/// one or more words.
#[derive(Debug, Subcommand)]
pub(crate) enum TopicCommand {
    Subscribe(SubscribeArgs),
    /// Remove a subscription
    ///
    /// Messages that it has already delivered are kept. Exits with 1 if the subscription does not exist.
    Unsubscribe(SubscriptionArgs),
    /// List subscriptions
    ///
    /// Exits with 1 if there are none.
    List(ListArgs),
    Publish(PublishArgs),
}

#[derive(Debug, clap::Args)]
pub(crate) struct SubscriptionArgs {
    /// Name of the queue
    #[arg(value_name = "QUEUE")]
    pub(crate) queue: QueueName,
    /// The topic pattern; quote it for the shell
    #[arg(value_name = "PATTERN")]
    pub(crate) pattern: String,
    /// The job kind of the queue's copies [default: the published kind]
    ///
    /// A queue gets one copy for each kind that subscribes to the topic.
    #[arg(long, value_name = "KIND")]
    pub(crate) kind: Option<String>,
}

/// Subscribe a queue to a topic pattern.
///
/// You can run this command on every deployment. The queue, the pattern and the kind identify a subscription. Omitted options
/// of an existing subscription are reset to their defaults.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  vtq topic subscribe mails 'order.*' --kind send_receipt
  vtq topic subscribe audit '#'")]
pub(crate) struct SubscribeArgs {
    #[command(flatten)]
    pub(crate) subscription: SubscriptionArgs,
    /// One of the queue's priority levels [default: 0, or the queue's last]
    #[arg(long, value_name = "N", value_parser = whole(i16::MIN, i16::MAX), allow_negative_numbers = true)]
    pub(crate) priority: Option<i16>,
    /// Maximum attempts, including the first, 1 to 32767 [default: the queue's]
    #[arg(long, value_name = "N", value_parser = whole::<u16>(1, 32767), allow_negative_numbers = true)]
    pub(crate) max_attempts: Option<u16>,
    /// Retry delays: a list, or JSON with durations in seconds [default: the queue's]
    #[arg(long, value_name = "DURATION,...|JSON", value_parser = backoff)]
    pub(crate) backoff: Option<Value>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct ListArgs {
    /// Show only the subscriptions that match this topic
    #[arg(value_name = "TOPIC")]
    pub(crate) topic: Option<String>,
}

/// Send a copy of a message to each subscribed queue.
///
/// All copies are sent in one transaction, with the header vtq_topic. The command prints each copy as QUEUE/ID. Exits with 1 if
/// the topic has no subscriber.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  vtq topic publish order.paid '{\"order\": 7}'
  vtq topic publish order.paid - --group-key order/7 < order.json")]
pub(crate) struct PublishArgs {
    /// The topic
    #[arg(value_name = "TOPIC")]
    pub(crate) topic: String,
    /// The JSON payload, or `-` for standard input
    ///
    /// Arguments are visible in `ps`, so pass secrets on standard input.
    #[arg(value_name = "MESSAGE", allow_negative_numbers = true)]
    pub(crate) message: String,
    /// The job kind, for subscriptions that set none
    #[arg(long, value_name = "KIND")]
    pub(crate) kind: Option<String>,
    /// Add a text header to each copy, also as NAME: VALUE; can be repeated
    #[arg(long, short = 'H', value_name = "NAME=VALUE")]
    pub(crate) header: Vec<String>,
    /// Delay the copies by this duration, at most 36500d [default: no delay]
    #[arg(long, value_name = "DURATION", value_parser = duration, allow_hyphen_values = true)]
    pub(crate) delay: Option<Duration>,
    /// Expire each copy this long after it is sent
    #[arg(long, value_name = "DURATION", value_parser = duration, allow_hyphen_values = true)]
    pub(crate) expires_in: Option<Duration>,
    /// Group whose messages run one at a time, in order, in each queue
    #[arg(long, value_name = "KEY")]
    pub(crate) group_key: Option<String>,
    /// Skip each copy whose queue already has a job of its kind with this key
    #[arg(long, value_name = "KEY")]
    pub(crate) unique_key: Option<String>,
    /// Keep the unique key for this long after a copy's success, at most 36500d
    #[arg(long, value_name = "DURATION", value_parser = duration, allow_hyphen_values = true, requires = "unique_key")]
    pub(crate) unique_for: Option<Duration>,
}
