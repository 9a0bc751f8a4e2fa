//! Read-only tools for assistants, served over the Model Context Protocol.

use std::sync::Arc;

use axum::http::request::Parts;
use rmcp::handler::server::router::tool::ToolRouter;
use rmcp::handler::server::tool::{IntoCallToolResult, ToolCallContext};
use rmcp::handler::server::wrapper::Parameters;
use rmcp::model::{
    CallToolRequestParams, CallToolResponse, CallToolResult, Implementation, ServerCapabilities, ServerConfig,
};
use rmcp::schemars::{self, JsonSchema};
use rmcp::service::RequestContext;
use rmcp::transport::streamable_http_server::session::never::NeverSessionManager;
use rmcp::transport::streamable_http_server::{StreamableHttpServerConfig, StreamableHttpService};
use rmcp::{RoleServer, ServerHandler, ServiceExt, tool, tool_handler, tool_router};
use serde::Deserialize;
use serde_json::{Value, json};
use vtq::admin::{Cause, DeadLetter, FoundMessage, MessageFilter, Payload, RedriveFilter};
use vtq::schedule::ScheduleInfo;
use vtq::{Reason, Vtq};

use crate::access::Access;
use crate::audit::explain_by_actor;
use crate::query_error::QueryError;
use crate::rights::Rights;
use crate::watch::{QueueSnapshot, Watch};

const INSTRUCTIONS: &str = "\
vtq is a message queue in PostgreSQL. A worker leases a message for a visibility timeout. A failed message is retried after a \
backoff, and is dead-lettered when it has no attempts left. Start with `doctor` and `queues`. To investigate dead letters, call \
`causes`, then `dead_letters`, then `explain` for one message. All tools are read-only. To retry dead letters, suggest this command \
to the user: `vtq dlq retry-all QUEUE --cause CAUSE --trial 5`.";

/// Serves the Model Context Protocol on standard input and output until the client disconnects.
///
/// # Errors
/// Returns an error if the client violates the protocol.
pub async fn serve_assistant(vtq: &Vtq, rights: Rights) -> std::io::Result<()> {
    let tools = Tools::new(Arc::new(Watch::new(vtq.clone(), None)), rights);
    let running = tools.serve(rmcp::transport::stdio()).await.map_err(std::io::Error::other)?;
    running.waiting().await.map(drop).map_err(std::io::Error::other)
}

/// Serves the tools over HTTP. The guard has already checked the host and the token.
pub(crate) fn service(watch: Arc<Watch>) -> StreamableHttpService<Tools, NeverSessionManager> {
    let config = StreamableHttpServerConfig::default()
        .disable_allowed_hosts()
        .with_legacy_session_mode(false)
        .with_json_response(true);
    let tools = move || Ok(Tools::new(watch.clone(), Rights::default()));
    StreamableHttpService::new(tools, Arc::default(), config)
}

/// The tools that an assistant can call.
#[derive(Clone)]
pub(crate) struct Tools {
    watch: Arc<Watch>,
    rights: Rights,
    tool_router: ToolRouter<Self>,
}

#[derive(Deserialize, JsonSchema)]
struct OfQueue {
    /// The name of the queue.
    queue: String,
}

#[derive(Deserialize, JsonSchema)]
struct OfCause {
    /// The name of the queue.
    queue: String,
    /// Return only dead letters with this cause ID (eight hex digits), as returned by `causes`.
    cause: Option<String>,
    /// The maximum number of results, from 1 to 100. The default is 20.
    limit: Option<u16>,
}

#[derive(Deserialize, JsonSchema)]
struct OfState {
    /// The name of the queue.
    queue: String,
    /// Return only messages in this state: ready, in_flight, delayed, retrying, waiting, exhausted, expired, or done
    /// (archived). By default, all queued messages are returned.
    state: Option<String>,
    /// The maximum number of results, from 1 to 100. The default is 20.
    limit: Option<u16>,
}

#[derive(Deserialize, JsonSchema)]
struct OfMessage {
    /// The name of the queue.
    queue: String,
    /// The message ID.
    msg_id: i64,
}

type Answer = Result<CallToolResult, QueryError>;

/// An error is returned as content, so that the assistant can read it and correct its request.
impl IntoCallToolResult for QueryError {
    fn into_call_tool_result(self) -> Result<CallToolResponse, rmcp::ErrorData> {
        Ok(CallToolResult::structured_error(json!({ "error": self.to_string() })).into())
    }
}

#[tool_router]
impl Tools {
    fn new(watch: Arc<Watch>, rights: Rights) -> Self {
        Self { watch, rights, tool_router: Self::tool_router() }
    }

    /// Returns whether a tool concerns one queue. The other tools ignore an argument `queue`.
    fn takes_queue(&self, tool: &str) -> bool {
        let properties = self.tool_router.get(tool).and_then(|tool| tool.input_schema.get("properties"));
        properties.is_some_and(|properties| properties.get("queue").is_some())
    }

    #[tool(
        description = "Checks the server, workers and queues for problems. Returns each problem with its impact and a suggested fix.",
        annotations(read_only_hint = true)
    )]
    async fn doctor(&self) -> Answer {
        let findings = self.watch.findings().await?;
        list("findings", findings.iter().map(|finding| json!(finding)))
    }

    #[tool(
        description = "Lists all queues with their message counts by state, dead letters, age of the oldest ready message, messages \
                       completed in the last minute, number of workers, and health (state, start time, cause and last error).",
        annotations(read_only_hint = true)
    )]
    async fn queues(&self) -> Answer {
        let snapshot = self.watch.snapshot().await?;
        let queues: Vec<Value> = snapshot.queues.iter().map(queue_json).collect();
        Ok(CallToolResult::structured(json!({ "at": snapshot.at, "queues": queues })))
    }

    #[tool(
        description = "Lists workers with their state, queues, last heartbeat and last read.",
        annotations(read_only_hint = true)
    )]
    async fn workers(&self) -> Answer {
        let worker = |worker: &vtq::admin::WorkerInfo| {
            json!({
                "worker_id": worker.id, "state": worker.state().to_string(), "queues": worker.queues,
                "started_at": worker.started_at, "heartbeat_at": worker.heartbeat_at,
                "last_claim_at": worker.last_claim_at, "in_flight": worker.in_flight,
            })
        };
        list("workers", self.watch.snapshot().await?.workers.iter().map(worker))
    }

    #[tool(
        description = "Groups a queue's dead letters by cause, largest group first. Returns each cause's count, time range and an example.",
        annotations(read_only_hint = true)
    )]
    async fn causes(&self, Parameters(of): Parameters<OfQueue>) -> Answer {
        let dlq_summary = self.watch.dlq_summary(&self.watch.vtq.queue(&of.queue)?).await?;
        list("causes", dlq_summary.causes.iter().map(cause_json))
    }

    #[tool(
        description = "Lists a queue's dead letters, newest first, optionally filtered by cause.",
        annotations(read_only_hint = true)
    )]
    async fn dead_letters(&self, Parameters(of): Parameters<OfCause>) -> Answer {
        let filter = of.cause.iter().fold(RedriveFilter::new(), RedriveFilter::cause);
        let letters = self.watch.vtq.queue(&of.queue)?.dlq_find(&filter, limit(of.limit), None).await?;
        let letter = |letter: &DeadLetter| {
            json!({
                "msg_id": letter.id, "dead_lettered_at": letter.dead_lettered_at, "attempts": letter.attempts,
                "reason": letter.reason, "error_class": letter.error_class,
                "error_message": letter.error_message,
            })
        };
        list("dead_letters", letters.iter().map(letter))
    }

    #[tool(
        description = "Lists a queue's messages, newest first, optionally filtered by state. Dead letters are not included.",
        annotations(read_only_hint = true)
    )]
    async fn messages(&self, Parameters(of): Parameters<OfState>) -> Answer {
        let filter = of.state.iter().fold(MessageFilter::new(), MessageFilter::state);
        let queue = self.watch.vtq.queue(&of.queue)?;
        let found = queue.find(&filter, limit(of.limit), None, Payload::Without).await?;
        let message = |message: &FoundMessage| {
            json!({
                "msg_id": message.id, "state": message.state, "enqueued_at": message.enqueued_at,
                "visible_at": message.visible_at, "archived_at": message.archived_at,
                "attempts": message.attempts, "priority": message.priority, "unique_key": message.unique_key,
                "group_key": message.group_key, "exclusive_key": message.exclusive_key,
                "error_class": message.error_class, "error_message": message.error_message,
            })
        };
        list("messages", found.iter().map(message))
    }

    #[tool(
        description = "Returns a queue's options: attempts, backoff, timeouts, limits and retention.",
        annotations(read_only_hint = true)
    )]
    async fn options(&self, Parameters(of): Parameters<OfQueue>) -> Answer {
        let options = self.watch.vtq.queue(&of.queue)?.options().await?;
        let mut result = json!({ "queue": of.queue, "options": options });
        let mut differences = self.watch.vtq.shard_differences().await?;
        differences.retain(|difference| difference.affects(&of.queue));
        if !differences.is_empty() {
            result["shard_differences"] = json!(differences);
        }
        Ok(CallToolResult::structured(result))
    }

    #[tool(
        description = "Lists cron schedules with their next and last run, the number of messages sent, and any error.",
        annotations(read_only_hint = true)
    )]
    async fn schedules(&self) -> Answer {
        let schedule = |info: &ScheduleInfo| {
            json!({
                "schedule": info.name, "state": info.state.to_string(), "cron": info.cron,
                "timezone": info.timezone, "queue": info.queue, "next_at": info.next_at,
                "last_tick_at": info.last_tick_at, "last_msg_id": info.last_id, "sent": info.sent_total,
                "skipped": info.skipped_total, "pause_reason": info.pause_reason, "error": info.error,
            })
        };
        list("schedules", self.watch.vtq.schedules().await?.iter().map(schedule))
    }

    #[tool(
        description = "Explains a message's current state, its attempt history, and what will happen to it next.",
        annotations(read_only_hint = true)
    )]
    async fn explain(&self, Parameters(of): Parameters<OfMessage>) -> Answer {
        let queue = self.watch.vtq.queue(&of.queue)?;
        Ok(CallToolResult::structured(explain_by_actor(&self.watch.vtq, &queue, of.msg_id).await?))
    }
}

#[tool_handler(router = self.tool_router)]
impl ServerHandler for Tools {
    /// Passes the result of every tool through the guard. Over HTTP the token determines what remains.
    async fn call_tool(
        &self,
        request: CallToolRequestParams,
        context: RequestContext<RoleServer>,
    ) -> Result<CallToolResponse, rmcp::ErrorData> {
        let access = context.extensions.get::<Parts>().and_then(|parts| parts.extensions.get::<Access>());
        let access = access.cloned().unwrap_or_else(|| Access::local(self.rights));
        let arguments = Value::Object(request.arguments.clone().unwrap_or_default());
        let ids = Vec::from_iter(arguments["msg_id"].as_i64());
        let reveal = match arguments["queue"].as_str().filter(|_| self.takes_queue(&request.name)) {
            Some(queue) => access.reveal(queue, &ids),
            None => access.reveal_in_path(),
        };
        match self.tool_router.call(ToolCallContext::new(self, request, context)).await? {
            CallToolResponse::Complete(result) if result.is_error != Some(true) => {
                let document = reveal.document(result.structured_content.unwrap_or_default());
                Ok(CallToolResult::structured(document).into())
            }
            failure => Ok(failure),
        }
    }

    fn get_info(&self) -> ServerConfig {
        ServerConfig::new(ServerCapabilities::builder().enable_tools().build())
            .with_server_info(Implementation::new("vtq", env!("CARGO_PKG_VERSION")))
            .with_instructions(INSTRUCTIONS)
    }
}

/// Builds the result `{"name": [items]}`.
fn list(name: &str, items: impl Iterator<Item = Value>) -> Answer {
    Ok(CallToolResult::structured(json!({ name: Value::from_iter(items) })))
}

/// Returns how many items a tool lists.
fn limit(asked: Option<u16>) -> u16 {
    asked.unwrap_or(20).clamp(1, 100)
}

fn queue_json(queue: &QueueSnapshot) -> Value {
    let metrics = &queue.metrics;
    let seconds = |age: Option<std::time::Duration>| age.map(|age| age.as_secs());
    json!({
        "queue": queue.name(), "ready": metrics.ready, "in_flight": metrics.in_flight, "delayed": metrics.delayed,
        "retrying": metrics.retrying, "waiting": metrics.waiting, "dead": metrics.dead,
        "oldest_ready_s": seconds(metrics.oldest_ready_age), "is_paused": metrics.is_paused,
        "pause_reason": metrics.pause_reason, "workers": queue.workers, "error": metrics.error,
        "done_last_minute": queue.done_last_minute(), "health": queue.health,
        "outage": queue.outage.as_ref().map(|outage| {
            json!({ "from": outage.from, "to": outage.to, "died": outage.died })
        }),
    })
}

fn cause_json(cause: &Cause) -> Value {
    json!({
        "cause": cause.cause, "letters": cause.letters, "first_dead_at": cause.first_dead_at,
        "last_dead_at": cause.last_dead_at, "example": cause.example, "reason": cause.reason,
        "why": Reason::in_words(&cause.reason), "error_class": cause.error_class, "error_code": cause.error_code,
        "error_message": cause.error_message,
    })
}
