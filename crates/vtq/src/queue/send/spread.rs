//! Routes a send to the shard of its key, or to any available shard if it has none.
//!
//! A send is retried on another shard only after an explicit rejection. Without a response, it may have succeeded.

use std::collections::BTreeMap;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};

use super::{Outgoing, SendOptions, SendReport, send_each};
use crate::client::Vtq;
use crate::error::{Error, ErrorKind, Result};
use crate::name::QueueName;
use crate::shards::key::tag;
use crate::shards::reach::Search;

/// Returns the key that selects a message's shard. The database rejects a message whose keys have different tags.
pub(super) fn key_of<'a>(message: &'a Outgoing, options: &'a SendOptions) -> Option<&'a str> {
    let (own, all) = (&message.keys, &options.keys);
    let keys = [&own.group, &all.group, &own.exclusive, &all.exclusive, &own.unique, &all.unique];
    keys.into_iter().find_map(Option::as_deref)
}

/// Runs `send` on the one shard that all of these messages go to.
pub(crate) async fn to_one_shard<T, F>(
    vtq: &Vtq,
    messages: &[Outgoing],
    options: &SendOptions,
    send: impl Fn(Vtq) -> F,
) -> Result<T>
where
    F: Future<Output = Result<T>>,
{
    if vtq.list().is_none() {
        return send(vtq.clone()).await;
    }
    if let Some(id) = options.batch_id {
        return send(vtq.of_id(id).await?).await;
    }
    let Some(key) = common_key(messages, options)? else { return vtq.on_any(send).await };
    let (mut position, mut search) = (vtq.guess(key).await?, Search::new());
    loop {
        match send(vtq.reach(position).await?).await {
            Err(error) if error.is_wrong_shard() => {}
            answer => return answer.map_err(|error| name_shard(position, error)),
        }
        position = vtq.locate(position, &[key], &mut search).boxed().await.map_err(Error::without_effect)?[0];
    }
}

/// Names the shard if it does not have the queue, because other shards may have it.
fn name_shard(position: usize, error: Error) -> Error {
    if error.kind() == ErrorKind::QueueNotFound { error.only_on_shard(position) } else { error }
}

/// Returns a key that stands for the whole batch. Different tags are an error even if they hash to the same shard, so
/// that tests fail where production would.
fn common_key<'a>(messages: &'a [Outgoing], options: &'a SendOptions) -> Result<Option<&'a str>> {
    let mut keys = messages.iter().enumerate().filter_map(|(at, one)| Some((at, key_of(one, options)?)));
    let Some((_, first)) = keys.next() else { return Ok(None) };
    let Some((at, other)) = keys.find(|(_, key)| tag(key) != tag(first)) else { return Ok(Some(first)) };
    let sentence = format!(
        "keys {first:?} and {other:?} could belong to different shards, but a batch must be atomic. \
             Give them the same tag, or use send_each"
    );
    Err(Error::invalid(sentence).at(at))
}

/// Messages, each with its position in the call.
type Part = Vec<(usize, Outgoing)>;
type Answers = Vec<(usize, Result<SendReport>)>;

/// Sends each message to its shard. If a shard fails, each of its messages gets that error.
pub(crate) async fn to_each_shard(
    vtq: &Vtq,
    queue: &QueueName,
    messages: Vec<Result<Outgoing>>,
    options: &SendOptions,
) -> Result<Vec<Result<SendReport>>> {
    if let Some(id) = options.batch_id {
        let shard = vtq.of_id(id).await?;
        let client = shard.client().await?;
        return client.bounded("send to a queue", send_each(&*client, queue, messages, options)).await;
    }
    let (mut answers, mut parts) = (Answers::new(), BTreeMap::<_, Part>::new());
    for (at, message) in messages.into_iter().enumerate() {
        match message {
            Ok(message) => {
                let position = match key_of(&message, options) {
                    Some(key) => Some(vtq.guess(key).await?),
                    None => None,
                };
                parts.entry(position).or_default().push((at, message));
            }
            Err(error) => answers.push((at, Err(error))),
        }
    }
    let has_unique = parts.values().any(has_own_unique_key) && options.keys.unique.is_none();
    answers.extend(Call { vtq, queue, options, has_unique }.send_parts(parts, Search::new()).await);
    answers.sort_by_key(|(at, _)| *at);
    Ok(answers.into_iter().map(|(at, answer)| answer.map_err(|error| error.at(at))).collect())
}

fn has_own_unique_key(part: &Part) -> bool {
    part.iter().any(|(_, message)| message.keys.unique.is_some())
}

/// What the parts of one call have in common.
#[derive(Clone, Copy)]
struct Call<'a> {
    vtq: &'a Vtq,
    queue: &'a QueueName,
    options: &'a SendOptions,
    /// Whether at least one message has a unique key.
    has_unique: bool,
}

impl<'a> Call<'a> {
    fn send_parts(self, parts: BTreeMap<Option<usize>, Part>, search: Search) -> BoxFuture<'a, Answers> {
        let send = move |(position, part): (_, Part)| async move {
            let sent = self.send_part(position, &part, search).await;
            sent.unwrap_or_else(|error| part.iter().map(|(at, _)| (*at, Err(error.copy()))).collect())
        };
        join_all(parts.into_iter().map(send)).map(|all| all.into_iter().flatten().collect()).boxed()
    }

    async fn send_part(self, position: Option<usize>, part: &Part, mut search: Search) -> Result<Answers> {
        let Some(position) = position else {
            return self.vtq.on_any(|shard| self.send_to(shard, part)).await;
        };
        match self.send_to(self.vtq.reach(position).await?, part).await {
            Err(error) if error.is_wrong_shard() => {}
            answer => return answer.map_err(|error| name_shard(position, error)),
        }
        let keys: Vec<_> = part.iter().filter_map(|(_, message)| key_of(message, self.options)).collect();
        let mut parts = BTreeMap::<_, Part>::new();
        let homes = self.vtq.locate(position, &keys, &mut search).await.map_err(Error::without_effect)?;
        for (home, message) in homes.into_iter().zip(part) {
            parts.entry(Some(home)).or_default().push(message.clone());
        }
        Ok(self.send_parts(parts, search).await)
    }

    async fn send_to(self, shard: Vtq, part: &Part) -> Result<Answers> {
        let mut options = self.options.clone();
        if self.has_unique && !has_own_unique_key(part) {
            options.remove_unique_options();
        }
        let messages = part.iter().map(|(_, message)| Ok(message.clone())).collect();
        let client = shard.client().await?;
        let reports =
            client.bounded("send to a queue", send_each(&*client, self.queue, messages, &options)).await?;
        Ok(part.iter().map(|(at, _)| *at).zip(reports).collect())
    }
}
