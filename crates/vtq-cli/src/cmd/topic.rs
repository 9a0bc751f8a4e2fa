//! `vtq topic`: subscriptions, and publishing to them.

use serde_json::{Map, Value, json};
use vtq::topic::{Subscription, SubscriptionInfo};
use vtq::{Created, SendOptions};

use crate::args::Global;
use crate::args::header::headers;
use crate::args::topic::{ListArgs, PublishArgs, SubscribeArgs, SubscriptionArgs, TopicCommand};
use crate::exit::Exit;
use crate::output::{Cell, Output, Table};
use crate::support::clock::from_now;
use crate::support::payload;

pub(super) async fn run(global: &Global, output: Output, command: TopicCommand) -> anyhow::Result<Exit> {
    match command {
        TopicCommand::Subscribe(args) => subscribe(global, output, args).await,
        TopicCommand::Unsubscribe(args) => unsubscribe(global, output, &args).await,
        TopicCommand::List(args) => list(global, output, &args).await,
        TopicCommand::Publish(args) => publish(global, output, args).await,
    }
}

fn subscription(args: &SubscriptionArgs) -> Subscription {
    let subscription = Subscription::new(args.queue.as_str(), &args.pattern);
    match &args.kind {
        Some(kind) => subscription.kind(kind),
        None => subscription,
    }
}

/// Returns a subscription's name for people, and its JSON document with one more key.
fn describe(args: &SubscriptionArgs, key: &str, value: bool) -> (String, Value) {
    let SubscriptionArgs { queue, pattern, kind } = args;
    let with_kind = kind.as_ref().map(|kind| format!(" with kind `{kind}`")).unwrap_or_default();
    let document = json!({"queue": queue.as_str(), "pattern": pattern, "kind": kind, key: value});
    (format!("subscription of queue `{queue}` to `{pattern}`{with_kind}"), document)
}

async fn subscribe(global: &Global, output: Output, args: SubscribeArgs) -> anyhow::Result<Exit> {
    let policy = Map::from_iter(args.backoff.map(|backoff| ("backoff".to_owned(), backoff)));
    let mut subscription = subscription(&args.subscription).policy(policy);
    if let Some(priority) = args.priority {
        subscription = subscription.priority(priority);
    }
    if let Some(max_attempts) = args.max_attempts {
        subscription = subscription.max_attempts(max_attempts);
    }
    let is_new = global.connect().await?.subscribe(&subscription).await? == Created::New;
    let (name, document) = describe(&args.subscription, "created", is_new);
    output.done(&format!("{name} {}", if is_new { "added" } else { "updated" }), &document)?;
    Ok(Exit::Done)
}

async fn unsubscribe(global: &Global, output: Output, args: &SubscriptionArgs) -> anyhow::Result<Exit> {
    let is_removed = global.connect().await?.unsubscribe(&subscription(args)).await?;
    let (name, document) = describe(args, "removed", is_removed);
    let missing = match args.kind {
        Some(_) => format!("{name} does not exist. See: vtq topic list"),
        None => {
            format!("{name} does not exist without a kind. If it has one, add --kind. See: vtq topic list")
        }
    };
    output.done_or_remark(is_removed, &format!("{name} removed"), &missing, &document)?;
    Ok(if is_removed { Exit::Done } else { Exit::Nothing })
}

async fn list(global: &Global, output: Output, args: &ListArgs) -> anyhow::Result<Exit> {
    let vtq = global.connect().await?;
    let subscriptions = vtq.subscriptions(args.topic.as_deref()).await?;
    output.with_ages(&vtq).await.list(&subscriptions, || table(&subscriptions))?;
    if subscriptions.is_empty() {
        output.advise("no subscriptions were found. Add one with: vtq topic subscribe QUEUE PATTERN");
        return Ok(Exit::Nothing);
    }
    Ok(Exit::Done)
}

fn table(subscriptions: &[SubscriptionInfo]) -> Table {
    let mut table = Table::new(["queue", "pattern", "kind", "priority", "max attempts", "since"]).spare(&[
        "kind",
        "priority",
        "max attempts",
        "since",
    ]);
    for info in subscriptions {
        table.row([
            Cell::text(&info.queue),
            Cell::text(&info.pattern),
            Cell::optional(info.kind.as_ref()),
            Cell::optional(info.priority),
            Cell::optional(info.max_attempts),
            Cell::time(info.subscribed_at),
        ]);
    }
    table
}

async fn publish(global: &Global, output: Output, args: PublishArgs) -> anyhow::Result<Exit> {
    let message = payload::parse_or_read(&args.message)?;
    let mut options = SendOptions::new().headers(headers(&args.header, args.kind.as_deref())?);
    if let Some(delay) = args.delay {
        options = options.delay(delay);
    }
    if let Some(key) = args.group_key {
        options = options.group_key(key);
    }
    if let Some(key) = args.unique_key {
        options = options.unique_key(key);
    }
    if let Some(duration) = args.unique_for {
        options = options.unique_for(duration);
    }
    let vtq = global.connect().await?;
    if let Some(duration) = args.expires_in {
        options = options.expires_at(from_now(&vtq, "--expires-in", duration).await?);
    }
    let copies = vtq.publish_with(&args.topic, &message, &options).await.map_err(payload::with_outcome)?;
    if output.is_json() {
        output.json(&copies)?;
    } else {
        copies.iter().try_for_each(|copy| output.line(&format!("{}/{}", copy.queue, copy.id)))?;
    }
    if copies.is_empty() {
        output.remark(&format!("nothing was sent: no queue subscribes to topic `{}`", args.topic));
        return Ok(Exit::Nothing);
    }
    Ok(Exit::Done)
}
