//! Checks that the model detects broken rules. Each mutation replaces text in the installed functions.

use std::iter;

use super::database::{Database, UNEXPECTED_ERROR};
use super::generator::{BY_ID_SEED, FIRST_STEP_SEED, FLOORS_SEED, Feature, Generator, Kind};
use super::{STEPS, search};

struct Mutation {
    /// The rule that the mutation breaks.
    rule: &'static str,
    /// Pairs of old and new text.
    replacements: &'static [(&'static str, &'static str)],
    /// What a history needs to expose the mutation.
    features: &'static [Feature],
    kinds: &'static [Kind],
    inspects: bool,
    /// A seed whose history exposes it.
    seed: u64,
}

/// If a change to the generator or to vtq alters the histories, the search continues with this many suitable seeds.
const MAX_SEEDS: usize = 500;

const MUTATIONS: &[Mutation] = &[
    Mutation {
        rule: "a copy stays superseded after its newer copy is moved away",
        replacements: &[("reason IN ('done', 'moved')", "reason = 'done'")],
        features: &[Feature::UniqueKeys, Feature::UntilStarted, Feature::SecondQueue],
        kinds: &[Kind::MoveAll],
        inspects: false,
        seed: 7109,
    },
    Mutation {
        rule: "a running head stays first when a redriven message returns ahead of it",
        replacements: &[
            ("THEN h.before_returned", "THEN vtq._lane_position(m)"),
            ("THEN vtq._lane_position(m) - 1", "THEN h.lane_place"),
        ],
        features: &[Feature::Groups],
        kinds: &[Kind::DeadLetter, Kind::Redrive, Kind::SetPausing],
        inspects: false,
        seed: 25092,
    },
    Mutation {
        rule: "a batch keeps its order when one of its unique keys has to be freed",
        replacements: &[
            ("IF has_keys AND num_nonnulls(VARIADIC group_keys) > 1 THEN", "IF false THEN"),
            ("IF is_reordered THEN", "IF false THEN"),
        ],
        features: &[Feature::UniqueKeys, Feature::Replace, Feature::Groups, Feature::Batches],
        kinds: &[Kind::Fail],
        inspects: false,
        seed: 26867,
    },
    Mutation {
        rule: "removing a dead letter does not reorder a group that is running",
        replacements: &[(
            "RETURN restarted_ct;",
            "EXECUTE format('UPDATE vtq.%1$I AS m SET arrives_at = $2, lane_place = NULL WHERE m.msg_id IN (
                SELECT DISTINCT ON (w.lane) w.msg_id FROM vtq.%1$I AS w JOIN vtq.%1$I AS h ON h.lane = w.lane
                WHERE w.lane = ANY ($1) AND vtq._is_group(w.lane) AND vtq._is_waiting(w) AND vtq._is_head(h)
                ORDER BY w.lane, w.lane_place, w.msg_id
            )', queue) USING lanes, model.now();
            RETURN restarted_ct;",
        )],
        features: &[Feature::Groups],
        kinds: &[Kind::DeadLetter, Kind::Purge],
        inspects: false,
        seed: 401,
    },
    Mutation {
        rule: "a move skips a superseded message",
        replacements: &[("WHEN vtq._is_superseded(m, %L) THEN false", "WHEN %L = '' THEN false")],
        features: &[Feature::UniqueKeys, Feature::UntilStarted, Feature::SecondQueue],
        kinds: &[Kind::MoveAll, Kind::PassHour],
        inspects: false,
        seed: 89,
    },
    Mutation {
        rule: "a send applies every deadline to the holder of its key",
        replacements: &[(
            "vtq._deadline(m) <= $2 AS is_expired",
            "m.expires_at <= $2 OR vtq._deadline(m) <= $2 AND NOT vtq._is_leased(m) AS is_expired",
        )],
        features: &[Feature::UniqueKeys, Feature::Deadlines],
        kinds: &[Kind::PassHour],
        inspects: false,
        seed: 44201,
    },
    Mutation {
        rule: "an undo restores the position of an admitted message",
        replacements: &[(
            "m.lane_place := vtq._position(stored);",
            "m.lane_place := CASE WHEN vtq._is_arriving(stored) THEN vtq._position(stored) END;",
        )],
        features: &[Feature::Groups],
        kinds: &[Kind::CancelAll, Kind::Undo],
        inspects: false,
        seed: 1401,
    },
    Mutation {
        rule: "a message is admitted behind those that joined its group earlier, whatever their IDs",
        replacements: &[(
            "lane_position := arrivals.positions[i];",
            "lane_position := arrivals.positions[i] + CASE WHEN arrivals.ids[i] < last.msg_id THEN 3600000000 ELSE 0 END;",
        )],
        features: &[Feature::Groups, Feature::Delays],
        kinds: &[Kind::PassHour],
        inspects: false,
        seed: 1721,
    },
    Mutation {
        rule: "peek omits a superseded message",
        replacements: &[(
            "vtq._state(m, %1$L, $3, $2) = 'ready'",
            "vtq._state(m, %1$L, $3, $2) IN ('ready', 'superseded')",
        )],
        features: &[Feature::UniqueKeys, Feature::UntilStarted],
        kinds: &[Kind::PassHour],
        inspects: true,
        seed: 12968,
    },
    Mutation {
        rule: "an undo lowers the low-water mark",
        replacements: &[("VALUES (queue, 'infinity', ready_at)", "VALUES (queue, 'infinity', 'infinity')")],
        features: &[],
        kinds: &[Kind::CancelAll, Kind::Undo],
        inspects: false,
        seed: 9982,
    },
    Mutation {
        rule: "the arrival floor is checked against the IDs of new messages",
        replacements: &[("IF unchecked_at <= arrives_at THEN", "IF false THEN")],
        features: &[],
        kinds: &[],
        inspects: false,
        seed: FLOORS_SEED + 983,
    },
    Mutation {
        rule: "the next mark finds a new arrival before its floor",
        replacements: &[("OR (c.arrives_at, c.msg_id) < ($7, $8)", "")],
        features: &[],
        kinds: &[],
        inspects: false,
        seed: FLOORS_SEED + 983,
    },
    Mutation {
        rule: "a mark checks the IDs of an open transaction again",
        replacements: &[("IF NOT old.writers && writing.writers AND", "IF")],
        features: &[Feature::Transactions],
        kinds: &[],
        inspects: false,
        seed: FLOORS_SEED + 5962,
    },
    Mutation {
        rule: "an undo or a redrive lowers the arrival floor",
        replacements: &[("vtq._lower_arrival_floor(queue, min(e.arrives_at))", "1")],
        features: &[],
        kinds: &[Kind::CancelAll, Kind::Undo],
        inspects: false,
        seed: FLOORS_SEED + 1833,
    },
    Mutation {
        rule: "a restarted lane lowers the arrival floor",
        replacements: &[("after_ids;\n    PERFORM vtq._lower_arrival_floor(queue, first_at);", "after_ids;")],
        features: &[],
        kinds: &[Kind::DeadLetter, Kind::Purge],
        inspects: false,
        seed: FLOORS_SEED,
    },
    Mutation {
        rule: "a blocked promotion lowers the arrival floor",
        replacements: &[("IF blocked.ct > 0 THEN", "IF false THEN")],
        features: &[],
        kinds: &[Kind::CancelAll, Kind::Undo],
        inspects: false,
        seed: FLOORS_SEED + 131237,
    },
    Mutation {
        rule: "vtq.run_now lowers the arrival floor",
        replacements: &[("min(c.arrives_at) FILTER", "min(NULL::timestamptz) FILTER")],
        features: &[Feature::Delays],
        kinds: &[Kind::RunNow],
        inspects: false,
        seed: FLOORS_SEED + 10687,
    },
    Mutation {
        rule: "a replacement with a shorter delay lowers the arrival floor",
        replacements: &[("WHERE holder.arrives_at IS NOT NULL;", "WHERE false;")],
        features: &[Feature::UniqueKeys, Feature::Replace, Feature::Delays],
        kinds: &[],
        inspects: false,
        seed: FLOORS_SEED + 34237,
    },
    Mutation {
        rule: "vtq.reschedule lowers the arrival floor",
        replacements: &[(
            "USING msg_id, due;\n    PERFORM vtq._lower_arrival_floor(queue, due);",
            "USING msg_id, due;",
        )],
        features: &[Feature::Delays],
        kinds: &[],
        inspects: false,
        seed: FLOORS_SEED + BY_ID_SEED + 2435,
    },
    Mutation {
        rule: "a message that gives up its turn lowers the arrival floor",
        replacements: &[("IF leaving.first_at IS NOT NULL THEN", "IF false THEN")],
        features: &[Feature::Pgmq],
        kinds: &[Kind::PgmqSetVt],
        inspects: false,
        seed: FLOORS_SEED + 955,
    },
    Mutation {
        rule: "an admission lowers the floors of its lanes",
        replacements: &[("', series, ids);", "', series, '{}');")],
        features: &[],
        kinds: &[],
        inspects: false,
        seed: FLOORS_SEED,
    },
    Mutation {
        rule: "an admission lowers the floor of a head that it moves",
        replacements: &[("', series, old_heads);", "', series, '{}');")],
        features: &[Feature::Transactions],
        kinds: &[Kind::CancelAll, Kind::Undo],
        inspects: false,
        seed: FLOORS_SEED + 19777,
    },
    Mutation {
        rule: "an undo that moves a head discards the floors of the lanes",
        replacements: &[("IF has_lowered THEN", "IF false THEN")],
        features: &[],
        kinds: &[Kind::DeadLetter, Kind::Redrive, Kind::SetPausing],
        inspects: false,
        seed: FLOORS_SEED + 1496,
    },
    Mutation {
        rule: "a prefetch ends with a last attempt",
        replacements: &[("array_position(attempts_left, 1,", "array_position(attempts_left, 0,")],
        features: &[Feature::Workers],
        kinds: &[],
        inspects: false,
        seed: 58534,
    },
    Mutation {
        rule: "a prefetch ends with a message that has two attempts left",
        replacements: &[("array_position(attempts_left, 2,", "array_position(attempts_left, 0,")],
        features: &[Feature::Workers],
        kinds: &[],
        inspects: false,
        seed: 45859,
    },
    Mutation {
        rule: "a read passes on the leases that count toward max_in_flight",
        replacements: &[("_use_quota.leased_ids || msg_ids", "msg_ids")],
        features: &[],
        kinds: &[],
        inspects: false,
        seed: 12783,
    },
    Mutation {
        rule: "a cancelled member of a batch counts as dropped",
        replacements: &[(
            "reason IN ('cancelled', 'purged', 'superseded')",
            "reason IN ('purged', 'superseded')",
        )],
        features: &[],
        kinds: &[Kind::CancelAll],
        inspects: false,
        seed: 5227,
    },
    Mutation {
        rule: "steps follow a moved job",
        replacements: &[("IF owner_ids = '{}' THEN", "IF true THEN")],
        features: &[Feature::SecondQueue],
        kinds: &[Kind::Save, Kind::MoveAll],
        inspects: false,
        seed: FIRST_STEP_SEED + 1001,
    },
    Mutation {
        rule: "a signal resumes the job that waits for it",
        replacements: &[("PERFORM vtq._resume(queue, msg_id, parked_ct);", "")],
        features: &[],
        kinds: &[Kind::Suspend, Kind::Signal],
        inspects: false,
        seed: FIRST_STEP_SEED + 2,
    },
    Mutation {
        rule: "a second suspension keeps the timeout",
        replacements: &[("due_at = coalesce(s.due_at, CASE", "due_at = greatest(s.due_at, CASE")],
        features: &[],
        kinds: &[Kind::Suspend],
        inspects: false,
        seed: FIRST_STEP_SEED + 3,
    },
    Mutation {
        rule: "a parent gets the results of its children in order",
        replacements: &[("jsonb_agg(s.value ORDER BY s.place)", "jsonb_agg(s.value ORDER BY s.place DESC)")],
        features: &[],
        kinds: &[Kind::Start],
        inspects: false,
        seed: FIRST_STEP_SEED + 5,
    },
    Mutation {
        rule: "cancelling a parent cancels its children",
        replacements: &[("PERFORM vtq._cancel_children(queue, msg_ids, act);", "")],
        features: &[],
        kinds: &[Kind::Start, Kind::CancelAll],
        inspects: false,
        seed: FIRST_STEP_SEED + 5,
    },
    Mutation {
        rule: "maintenance deletes the results of children that no parent needs",
        replacements: &[("s.kind <> 'child' OR (SELECT true", "s.kind <> 'child' OR false AND (SELECT true")],
        features: &[],
        kinds: &[Kind::Start],
        inspects: false,
        seed: FIRST_STEP_SEED + 3,
    },
    Mutation {
        rule: "a sweep removes the children that were locked or dead when a run ended",
        replacements: &[("PERFORM vtq._mark_orphans(ARRAY[id], act);", "")],
        features: &[],
        kinds: &[],
        inspects: false,
        seed: FIRST_STEP_SEED + 36,
    },
    Mutation {
        rule: "an earlier ID follows a second move",
        replacements: &[("AND f.msg_id = m.old_id OFFSET 0", "AND false")],
        features: &[],
        kinds: &[],
        inspects: false,
        seed: FIRST_STEP_SEED + 1,
    },
    Mutation {
        rule: "a retry from a step discards the later steps",
        replacements: &[(">= since", ">= since + interval '100 years'")],
        features: &[],
        kinds: &[Kind::Save, Kind::Redrive],
        inspects: false,
        seed: FIRST_STEP_SEED + 54,
    },
];

#[tokio::test]
async fn the_model_detects_each_broken_rule() {
    let mut database = Database::start().await;
    for Mutation { rule, replacements, features, kinds, inspects, seed } in MUTATIONS {
        let mut originals: Vec<String> = Vec::new();
        for (old, new) in *replacements {
            let rows = database.observer.query("SELECT model.rewrite($1, $2)", &[old, new]).await.unwrap();
            assert!(!rows.is_empty(), "update the mutation for \"{rule}\": no function contains {old}");
            originals.extend(rows.iter().map(|row| row.get(0)));
        }
        let mut found = None;
        let is_suitable = |seed: &u64| {
            let (generator, setup) = Generator::new(*seed);
            generator.concentrates_on(features, kinds) && setup.inspects == *inspects
        };
        for seed in iter::once(*seed).chain(
            (seed & (FIRST_STEP_SEED | BY_ID_SEED | FLOORS_SEED)..).filter(is_suitable).take(MAX_SEEDS),
        ) {
            if let Err(failure) = search::run(&mut database, seed, STEPS).await {
                found = Some((seed, failure));
                break;
            }
        }
        let Some((seed, failure)) = found else { panic!("the model does not check that {rule}") };
        eprintln!("{rule}: seed {seed}: {}", failure.violation);
        assert!(!failure.violation.contains(UNEXPECTED_ERROR), "the mutation for \"{rule}\" is invalid SQL");

        for original in originals.iter().rev() {
            database.observer.batch_execute(original).await.unwrap();
        }
        if let Err(failure) = search::run(&mut database, seed, STEPS).await {
            panic!("the history also fails without the mutation for \"{rule}\":\n{failure}");
        }
    }
}
