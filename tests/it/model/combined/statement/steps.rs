//! Turns the calls for jobs with steps into SQL.

use serde_json::{Value, json};

use super::super::jobs::{CHILDREN, TRIES, kind};
use super::super::step::{Call, Request};
use super::super::world::{Id, Lane, Message, Queue, World};
use super::{Statement, hours, join};

impl Request {
    /// Whether vtq accepts the request from this message's handler.
    pub(super) fn is_valid(&self, message: &Message, world: &World) -> bool {
        match self {
            Self::Start { children, .. } => children.iter().all(|(queue, item)| {
                let mut ancestors = std::iter::successors(Some(message), |m| world.parent_of(m));
                world.entry(*queue).exists
                    && !ancestors.any(|m| m.is_in_group() && *queue == m.id.0 && item.lane == m.lane)
            }),
            Self::Suspend { name, among, .. } => (among.iter().chain([name])).all(|name| {
                !CHILDREN.contains(name) && *name != TRIES || world.steps.contains_key(&(message.job, *name))
            }),
            _ => true,
        }
    }
}

/// The IDs that a signal or a deletion names. They may belong to no message.
pub(super) fn addresses(queue: Queue, call: &Call, world: &World) -> Option<Vec<Id>> {
    let current = world.messages.values().filter(|m| m.id.0 == queue);
    let former = world.former.iter().filter(|(id, _)| id.0 == queue && id.1 > 0);
    Some(match *call {
        Call::Signal { n, is_former: false, .. } => current.filter(|m| m.job.n == n).map(|m| m.id).collect(),
        Call::Signal { n, .. } => former.filter(|(_, f)| f.job.n == n).map(|(id, _)| *id).collect(),
        // A worker passes the messages that it has acknowledged. The function must spare those that still exist.
        Call::DropSteps => former
            .filter(|(_, f)| f.result.is_some())
            .map(|(id, _)| *id)
            .chain(current.map(|m| m.id))
            .collect(),
        _ => return None,
    })
}

impl Statement {
    pub(super) fn request_sql(&self, request: &Request, is_engine: bool) -> String {
        let (q, (Id(_, id), read_ct)) = (self.names().0, self.targets[0]);
        let lease = format!("'{q}', {id}, {read_ct}");
        match request {
            Request::Load if is_engine => self.answer_sql("load", "", &Value::Null),
            Request::Load => format!("vtq.step_load({lease})"),
            Request::Save { name, value } if is_engine => self.answer_sql("save", name, &json!(value)),
            Request::Save { name, value } => format!("vtq.step_save({lease}, '{name}', '{value}')"),
            Request::Fail { name, value } => self.answer_sql("fail", name, &json!({"code": value})),
            Request::Tried { number } => {
                let report = json!({"number": number, "attempts": 2, "outcome": "retry", "delay": 3600, "failure": {}});
                self.answer_sql("tried", TRIES, &report)
            }
            Request::Pass => self.answer_sql("fail", TRIES, &json!({"is_passed": true})),
            Request::CancelChildren { name } => self.answer_sql("cancel", name, &Value::Null),
            Request::Reopen { name } => format!("vtq._reopen_steps({lease}, NULL, '{{{name}}}', false)"),
            Request::Start { name, children } => {
                let children = children.iter().map(|(queue, item)| {
                    let mut child =
                        json!({"queue": self.entries[*queue as usize].name, "payload": {"n": item.n, "patch": 0}});
                    match item.lane {
                        Some(Lane::Group(key)) => child["group_key"] = json!(format!("g{key}")),
                        Some(Lane::Exclusive(key)) => child["exclusive_key"] = json!(format!("x{key}")),
                        None => {}
                    }
                    child
                });
                let children: Value = children.collect();
                if is_engine {
                    return self.answer_sql("start", name, &children);
                }
                format!("vtq.step_start({lease}, '{name}', '{children}')")
            }
            Request::Suspend { name, timeout, among } if is_engine => self.suspend_many_sql(&json!({
                "verb": "suspend", "step": name, "kind": kind(name), "timeout": timeout * 3600, "among": among,
            })),
            Request::Suspend { name, timeout, among } => {
                let among = if among.is_empty() { String::new() } else { format!(", '{{{}}}'", among.join(",")) };
                format!("vtq.suspend({lease}, '{name}', '{}', {}{among})", kind(name), hours(*timeout))
            }
            Request::GiveUp { name } if is_engine => {
                self.suspend_many_sql(&json!({"verb": "dead_letter", "reason": "permanent_failure", "step": name}))
            }
            Request::GiveUp { name } => format!("vtq.step_give_up({lease}, '{name}')"),
        }
    }

    fn answer_sql(&self, verb: &str, name: &str, content: &Value) -> String {
        let ids = join(self.targets.iter().map(|(id, _)| id.1.to_string()));
        let read_cts = join(self.targets.iter().map(|(_, read_ct)| read_ct.to_string()));
        let arrays = [verb, name, &content.to_string()]
            .map(|text| format!("ARRAY[{}]", join(self.targets.iter().map(|_| format!("'{text}'")))));
        format!(
            "vtq._answer_steps('{}', '{{{ids}}}', '{{{read_cts}}}', NULL, {})",
            self.names().0,
            arrays.join(", ")
        )
    }

    fn suspend_many_sql(&self, action: &Value) -> String {
        let deliveries = self.targets.iter().map(|(id, read_ct)| {
            let mut delivery = action.clone();
            (delivery["msg_id"], delivery["read_ct"]) = (json!(id.1), json!(read_ct));
            delivery
        });
        format!("vtq._suspend_many('{}', '{}', NULL)", self.names().0, deliveries.collect::<Value>())
    }
}
