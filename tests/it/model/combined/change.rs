//! The net effect of a statement on the tables, as the trigger in `harness.sql` has logged it.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::world::{Id, Observed, Payload, Queue, Stage, World};

#[derive(Debug, Clone, Copy)]
pub(super) struct Row {
    pub(super) payload: Payload,
    pub(super) is_leased: bool,
    pub(super) is_delayed: bool,
    pub(super) observed: Observed,
}

/// In each map, `None` or `false` means that the row was deleted.
#[derive(Debug, Default)]
pub(super) struct Changes {
    pub(super) queued: BTreeMap<Id, Option<Row>>,
    /// The payload and `read_ct` of each dead letter.
    pub(super) dead: BTreeMap<Id, Option<(Payload, i64)>>,
    pub(super) saved: BTreeMap<(i64, Id), bool>,
    /// The rows of cancelled messages that keep a slot.
    pub(super) slots: BTreeMap<Id, bool>,
    pub(super) inserted: BTreeSet<Id>,
    pub(super) archived: BTreeSet<Id>,
    /// The rows that were deleted from an archive.
    pub(super) erased: BTreeSet<Id>,
    /// Whether the call has truncated its queue's table, which logs no rows.
    pub(super) is_truncated: bool,
    /// The steps that were added or changed: the queue's current name, the `msg_id` and the step's name.
    pub(super) steps: BTreeSet<(String, i64, String)>,
    /// The steps that have passed to another run, in the same form.
    pub(super) kept_steps: BTreeSet<(String, i64, String)>,
    pub(super) has_deleted_steps: bool,
    /// For each batch whose finisher has written a parent's step: the results, or null for a failure.
    pub(super) ended_children: BTreeMap<i64, Value>,
}

impl Changes {
    pub(super) fn parse(log: &str) -> Self {
        let mut changes = Self::default();
        for entry in log.split_terminator(';') {
            let fields: Vec<&str> = entry.split(' ').collect();
            let number = |index: usize| fields[index].parse::<i64>().unwrap();
            let payload = || Payload { n: number(4), patch: number(5) };
            let id = Id(if fields[0] == "q" { Queue::Main } else { Queue::Other }, number(3));
            let exists = fields[2] != "DELETE";
            match fields[1] {
                "queued" => {
                    let stage = match fields[9] {
                        "arriving" => Stage::Arriving,
                        "waiting" => Stage::Waiting,
                        _ => Stage::Head,
                    };
                    let (read_ct, attempts, unstarted_ct) = (number(6), number(7), number(8));
                    let [holds_key, follows_copy, is_held_back] =
                        [11, 13, 14].map(|index| fields[index] == "t");
                    let observed = Observed {
                        read_ct,
                        attempts,
                        unstarted_ct,
                        stage,
                        holds_key,
                        follows_copy,
                        is_held_back,
                    };
                    let row = Row {
                        payload: payload(),
                        is_leased: fields[10] == "t",
                        is_delayed: fields[12] == "t",
                        observed,
                    };
                    changes.queued.insert(id, exists.then_some(row));
                    changes.inserted.extend((fields[2] == "INSERT").then_some(id));
                }
                "step" if exists => {
                    changes.steps.insert((fields[0].into(), id.1, fields[4..].join(" ")));
                }
                "kept" => drop(changes.kept_steps.insert((fields[0].into(), id.1, fields[4..].join(" ")))),
                "step" => changes.has_deleted_steps = true,
                "children" => drop(changes.ended_children.insert(id.1, fields[4].parse().unwrap())),
                "slot" => drop(changes.slots.insert(id, exists)),
                "truncated" => changes.is_truncated = true,
                "dead" => drop(changes.dead.insert(id, exists.then(|| (payload(), number(6))))),
                "saved" => drop(changes.saved.insert((number(4), id), exists)),
                _ if exists => drop(changes.archived.insert(id)),
                _ => drop(changes.erased.insert(id)),
            }
        }
        changes
    }

    /// Adds the rows that were removed without a trigger: by a truncation, or with the whole queue.
    pub(super) fn add_unlogged(&mut self, queue: Queue, world: &World, is_dropped: bool) {
        if self.is_truncated || is_dropped {
            self.queued.extend(world.queued(queue).map(|m| (m.id, None)));
            self.slots.extend(world.slots.keys().filter(|id| id.0 == queue).map(|id| (*id, false)));
        }
        if is_dropped {
            self.dead.extend(world.dead(queue).map(|m| (m.id, None)));
            self.saved.extend(world.saved.keys().filter(|(_, id)| id.0 == queue).map(|key| (*key, false)));
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.queued.is_empty()
            && self.dead.is_empty()
            && self.saved.is_empty()
            && self.erased.is_empty()
            && self.slots.is_empty()
            && self.steps.is_empty()
            && !self.has_deleted_steps
    }

    pub(super) fn row(&self, id: Id) -> Option<Row> {
        self.queued.get(&id).copied().flatten()
    }

    pub(super) fn has_left_queue(&self, id: Id) -> bool {
        matches!(self.queued.get(&id), Some(None))
    }

    pub(super) fn has_left_dead_letters(&self, id: Id) -> bool {
        matches!(self.dead.get(&id), Some(None))
    }

    /// The messages that were added to an operation's undo data, or removed from it.
    pub(super) fn saved_ids(&self, operation_id: i64, were_added: bool) -> Vec<Id> {
        let saved = self.saved.iter().filter(|(key, exists)| key.0 == operation_id && **exists == were_added);
        saved.map(|(key, _)| key.1).collect()
    }

    /// The message that was inserted into a queue with this payload number.
    pub(super) fn inserted_with(&self, queue: Queue, n: i64) -> Option<Id> {
        self.inserted
            .iter()
            .copied()
            .find(|id| id.0 == queue && self.row(*id).is_some_and(|r| r.payload.n == n))
    }
}
