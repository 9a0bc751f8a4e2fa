//! What the caller of a request may do. Actions and views of sensitive data are recorded under the caller's name.
//!
//! `fields.rs` classifies stored text, and `reveal.rs` hands it to a response.

mod fields;
mod reveal;

use std::fmt;
use std::sync::{Arc, Mutex};

use serde_json::{Value, json};
use vtq::admin::{Scope, Token};
use vtq::worker::QueuePattern;
use vtq::{MessageId, QueueName};

pub(crate) use self::fields::Field;
pub(crate) use self::reveal::Reveal;
use crate::audit::{Audit, Entry};
use crate::mutex::lock;
use crate::rights::Rights;

/// An authenticated caller, or an anonymous one.
#[derive(Debug, Clone)]
pub(crate) struct Caller {
    name: String,
    kind: Kind,
    scopes: Vec<Scope>,
    /// `None` for all queues.
    queues: Option<Vec<String>>,
    /// They also cover the queues that were created after `queues` was read.
    patterns: Vec<QueuePattern>,
    /// The topic patterns, or `None` for all topics.
    topics: Option<Vec<String>>,
}

/// How a caller was identified.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Anonymous,
    SharedToken,
    Token,
    /// A user whose name a trusted proxy supplied.
    User,
}

impl Caller {
    pub(crate) fn anonymous() -> Self {
        Self::with_rights("anonymous", Kind::Anonymous, Rights::default())
    }

    pub(crate) fn with_rights(name: &str, kind: Kind, rights: Rights) -> Self {
        let scopes = [(true, Scope::View), (rights.may_read, Scope::Read), (rights.may_act, Scope::Operate)];
        let scopes = scopes.into_iter().filter_map(|(is_granted, scope)| is_granted.then_some(scope));
        Self {
            name: name.to_owned(),
            kind,
            scopes: scopes.collect(),
            queues: None,
            patterns: Vec::new(),
            topics: None,
        }
    }
}

impl From<Token> for Caller {
    fn from(token: Token) -> Self {
        let Token { name, scopes, mut queues, topics, .. } = token;
        let patterns =
            queues.iter_mut().flat_map(|queues| queues.extract_if(.., |queue| queue.contains('*')));
        let patterns = patterns.filter_map(|pattern| pattern.parse().ok()).collect();
        Self { name, kind: Kind::Token, scopes, queues, patterns, topics }
    }
}

/// A request that the caller may not make.
#[derive(Debug, Clone)]
pub(crate) struct Denied {
    /// The name of the caller's token, if it has one.
    pub(crate) token: Option<String>,
    pub(crate) scope: Scope,
    lack: Lack,
}

/// What a caller lacks.
#[derive(Debug, Clone)]
enum Lack {
    Scope,
    Queue(String),
    AllQueues,
    Topic(String),
    /// The queue that a job has moved to. The caller may not know its name.
    NewQueue,
    /// The right to a result, which a token without the scope `read` has only for its own messages.
    Result,
}

impl fmt::Display for Denied {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.token, &self.lack) {
            (Some(token), Lack::Scope) => write!(f, "token \"{token}\" lacks the scope {}", self.scope),
            (Some(token), Lack::Queue(queue)) => {
                write!(f, "token \"{token}\" does not apply to queue \"{queue}\"")
            }
            (Some(token), Lack::Topic(topic)) => {
                write!(f, "token \"{token}\" does not apply to topic \"{topic}\"")
            }
            (Some(token), Lack::AllQueues) => {
                write!(f, "token \"{token}\" is limited to queues, so it may not add messages to a batch")
            }
            (Some(token), Lack::NewQueue) => {
                write!(f, "the job has moved to a queue that token \"{token}\" does not apply to")
            }
            (Some(token), Lack::Result) => write!(
                f,
                "token \"{token}\" lacks the scope read, so it gets only the results that it has requested for its \
                 own messages with keep_result_seconds, until they expire"
            ),
            (None, _) => write!(f, "this request needs a token with the scope {}", self.scope),
        }
    }
}

/// The audit entry of an action that is about to run.
pub(crate) struct Recorded {
    audit: Option<Arc<Audit>>,
    entry: Entry,
}

impl Recorded {
    /// Adds what is known only afterwards: `changed`, the number of messages, or `act`, the ID for an undo.
    pub(crate) async fn complete(self, outcome: Value) {
        if let Some(audit) = self.audit {
            audit.complete(&self.entry, &outcome).await;
        }
    }
}

/// The permissions of one request. It is cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Access {
    caller: Arc<Caller>,
    /// `None` for a local process, which has the database's credentials anyway.
    audit: Option<Arc<Audit>>,
    /// The request's path, and the queue that it names.
    path: Arc<str>,
    queue: Option<QueueName>,
    /// The views that [`record_views`](Self::record_views) has yet to record.
    views: Arc<Mutex<Vec<Entry>>>,
    /// Whether the caller would have more permissions with the shared token.
    pub(crate) lacks_token: bool,
}

impl Access {
    pub(crate) fn new(caller: Arc<Caller>, audit: Arc<Audit>, path: &str, queue: Option<QueueName>) -> Self {
        Self {
            caller,
            audit: Some(audit),
            path: path.into(),
            queue,
            views: Arc::default(),
            lacks_token: false,
        }
    }

    /// The permissions of `vtq mcp`. Like other commands, it writes no audit log.
    pub(crate) fn local(rights: Rights) -> Self {
        let caller = Arc::new(Caller::with_rights("local", Kind::Anonymous, rights));
        Self { caller, audit: None, path: "".into(), queue: None, views: Arc::default(), lacks_token: false }
    }

    /// The name that the audit log records.
    pub(crate) fn name(&self) -> &str {
        &self.caller.name
    }

    /// How the caller was identified.
    pub(crate) fn kind(&self) -> Kind {
        self.caller.kind
    }

    /// The queues that the caller is limited to, or `None` for all queues.
    pub(crate) fn queues(&self) -> Option<&[String]> {
        self.caller.queues.as_deref()
    }

    /// The topic patterns that the caller is limited to, or `None` for all topics.
    pub(crate) fn topics(&self) -> Option<&[String]> {
        self.caller.topics.as_deref()
    }

    /// The rejection of a publish to a topic that none of those patterns matches.
    pub(crate) fn denied_topic(&self, topic: &str) -> Denied {
        self.denied(Scope::Send, Lack::Topic(topic.to_owned()))
    }

    /// The caller's permissions on its queues.
    pub(crate) fn rights(&self) -> Rights {
        Rights { may_read: self.has(Scope::Read), may_act: self.has(Scope::Operate) }
    }

    pub(crate) fn has(&self, scope: Scope) -> bool {
        self.caller.scopes.iter().any(|own| own.includes(scope))
    }

    fn covers(&self, queue: &str) -> bool {
        self.queues().is_none_or(|queues| queues.iter().any(|own| own == queue))
            || self.caller.patterns.iter().any(|pattern| pattern.matches(queue))
    }

    pub(crate) fn allows(&self, scope: Scope, queue: &str) -> bool {
        self.has(scope) && self.covers(queue)
    }

    /// Requires a scope, regardless of the queue.
    pub(crate) fn require_scope(&self, scope: Scope) -> Result<(), Denied> {
        if self.has(scope) { Ok(()) } else { Err(self.denied(scope, Lack::Scope)) }
    }

    pub(crate) fn require(&self, scope: Scope, queue: &str) -> Result<(), Denied> {
        self.require_scope(scope)?;
        if self.covers(queue) { Ok(()) } else { Err(self.denied(scope, Lack::Queue(queue.to_owned()))) }
    }

    /// The rejection of a signal for a job that has left the caller's queues.
    pub(crate) fn denied_after_move(&self) -> Denied {
        self.denied(Scope::Send, Lack::NewQueue)
    }

    /// Returns the permissions for the result of one message. Its sender may read that without the scope `read`.
    pub(crate) fn for_result(&self, is_sender: bool) -> Result<Self, Denied> {
        if !is_sender {
            return Err(self.denied(Scope::Read, Lack::Result));
        }
        let caller = Caller { scopes: vec![Scope::Read], ..Caller::clone(&self.caller) };
        Ok(Self { caller: Arc::new(caller), ..self.clone() })
    }

    fn denied(&self, scope: Scope, lack: Lack) -> Denied {
        let token = (self.caller.kind == Kind::Token).then(|| self.name().to_owned());
        Denied { token, scope, lack }
    }

    /// Authorizes and records an operator's action. Call it before the change, so that a crash leaves no change unrecorded.
    pub(crate) async fn act(
        &self,
        action: &'static str,
        queue: &str,
        ids: &[MessageId],
        details: Value,
    ) -> Result<Recorded, Denied> {
        self.require(Scope::Operate, queue)?;
        let entry = self.entry(action, Some(queue), ids, details);
        self.record(entry.clone()).await;
        Ok(Recorded { audit: self.audit.clone(), entry })
    }

    /// Records what an authorized action has done to related jobs, whose queue need not be one of the caller's.
    pub(crate) async fn record_effect(
        &self,
        action: &'static str,
        queue: &str,
        ids: &[MessageId],
        details: Value,
    ) {
        self.record(self.entry(action, Some(queue), ids, details)).await;
    }

    /// Authorizes messages that join a batch. A member can keep its batch from succeeding, and the batch may belong to
    /// other queues.
    pub(crate) fn require_for_batch_members(&self) -> Result<(), Denied> {
        self.require_scope(Scope::Send)?;
        if self.queues().is_none() { Ok(()) } else { Err(self.denied(Scope::Send, Lack::AllQueues)) }
    }

    /// Records what a producer or worker has done.
    pub(crate) async fn record_traffic(&self, action: &'static str, queue: &str, ids: &[MessageId]) {
        if !ids.is_empty() {
            let entry = Entry { is_traffic: true, ..self.entry(action, Some(queue), ids, json!({})) };
            self.record(entry).await;
        }
    }

    fn reveals(&self, action: &'static str, queue: Option<&str>, ids: &[MessageId]) -> bool {
        let is_covered = queue.map_or(self.queues().is_none(), |queue| self.covers(queue));
        if !self.has(Scope::Read) || !is_covered {
            return false;
        }
        let view = self.entry(action, queue, ids, json!({ "path": &*self.path }));
        let mut views = lock(&self.views);
        if !views.contains(&view) {
            views.push(view);
        }
        true
    }

    /// Records the views of this request. The result completes when they are stored.
    pub(crate) fn record_views(&self) -> impl Future<Output = ()> + use<> {
        let views = std::mem::take(&mut *lock(&self.views));
        let is_new = |view: &Entry| self.audit.as_ref().is_some_and(|audit| audit.is_new_view(view));
        let writes: Vec<_> = views.into_iter().filter(is_new).map(|view| self.record(view)).collect();
        async move {
            for stored in writes {
                stored.await;
            }
        }
    }

    /// Starts to write an entry. The result completes when it is stored.
    fn record(&self, entry: Entry) -> impl Future<Output = ()> + use<> {
        let stored = self.audit.as_ref().map(|audit| audit.record(entry));
        async move {
            if let Some(stored) = stored {
                let _ = stored.await;
            }
        }
    }

    fn entry(&self, action: &'static str, queue: Option<&str>, ids: &[MessageId], details: Value) -> Entry {
        let actor_type = match self.caller.kind {
            Kind::Anonymous => "anonymous",
            Kind::SharedToken => "shared_token",
            Kind::Token => "token",
            Kind::User => "user",
        };
        // The name comes from a URL, and an invalid one may contain characters that PostgreSQL cannot store.
        let queue = queue.filter(|queue| QueueName::new(queue).is_ok()).map(str::to_owned);
        let actor = self.name().to_owned();
        Entry { actor, actor_type, action, queue, ids: ids.to_vec(), details, is_traffic: false }
    }
}
