//! The manual's table of statements on a queue's table. Each row runs on PGMQ and on vtq.

use tokio_postgres::SimpleQueryMessage;
use vtq_tests::pgmq_itself;

use super::with_queue;
use crate::sql::session::Session;

const PAGE: &str = include_str!("../../../docs/internals/pgmq.md");

/// Messages 1 and 2 are ready, and 3 is delayed.
const SETUP: &str = "
    SELECT pgmq.send_batch('q', '{1,2}'::jsonb[]); SELECT pgmq.send('q', '3', 3600);
    CREATE TABLE heard (n serial, what text);
    CREATE FUNCTION hear() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        INSERT INTO public.heard (what) VALUES (concat_ws(' ', TG_NAME, TG_OP, NEW.message, CASE WHEN TG_NARGS > 0 THEN TG_TABLE_NAME END));
        RETURN NEW;
    END $$";
const SEND: &str = "SELECT pgmq.send('q', '4')";
const READ: &str = "SELECT message FROM pgmq.read('q', 30, 9) ORDER BY 1";
const HEARD: &str = "SELECT what FROM heard ORDER BY what";
const TRIGGER: &str = "CREATE TRIGGER t AFTER INSERT ON pgmq.q_q FOR EACH ROW EXECUTE FUNCTION hear()";
const INSERT: &str = "INSERT INTO pgmq.q_q (vt, message) VALUES (now(), '5') RETURNING msg_id";
const ROLE: &str =
    "GRANT USAGE ON SCHEMA pgmq TO pg_signal_backend; GRANT ALL ON pgmq.q_q, pgmq.a_q TO pg_signal_backend;
    SET LOCAL ROLE pg_signal_backend";

fn statements(row: &str) -> Vec<&'static str> {
    match row {
        "Row triggers" => vec![
            "CREATE TRIGGER t AFTER INSERT OR UPDATE OR DELETE ON pgmq.q_q FOR EACH ROW EXECUTE FUNCTION hear()",
            SEND,
            INSERT,
            READ,
            "SELECT pgmq.archive('q', 1)",
            HEARD,
        ],
        "Statement triggers" => vec![
            "CREATE TRIGGER t AFTER INSERT OR DELETE OR TRUNCATE ON pgmq.q_q EXECUTE FUNCTION hear()",
            "SELECT pgmq.send_batch('q', '{7,8}'::jsonb[])",
            INSERT,
            "SELECT pgmq.delete('q', 1)",
            "DELETE FROM pgmq.q_q WHERE msg_id = 2",
            "SELECT pgmq.purge_queue('q')",
            HEARD,
        ],
        "Disabling or dropping a trigger" => vec![
            TRIGGER,
            SEND,
            "ALTER TABLE pgmq.q_q DISABLE TRIGGER t",
            SEND,
            "ALTER TABLE pgmq.q_q ENABLE TRIGGER t",
            SEND,
            "DROP TRIGGER t ON pgmq.q_q",
            SEND,
            HEARD,
        ],
        "A unique index or constraint" => vec![
            "CREATE UNIQUE INDEX once ON pgmq.q_q (message)",
            SEND,
            SEND,
            "DROP INDEX pgmq.once; ALTER TABLE pgmq.q_q ADD UNIQUE (headers)",
            "SELECT pgmq.send('q', '4', '{}'::jsonb)",
            "SELECT pgmq.send('q', '5', '{}'::jsonb)",
        ],
        "A check constraint" => vec!["ALTER TABLE pgmq.q_q ADD CHECK (message < '4')", SEND, INSERT, READ],
        "A foreign key to another table" => vec![
            "CREATE TABLE known AS SELECT message FROM pgmq.q_q; ALTER TABLE known ADD PRIMARY KEY (message);
            ALTER TABLE pgmq.q_q ADD FOREIGN KEY (message) REFERENCES known ON DELETE CASCADE",
            "SELECT pgmq.send('q', '2')",
            SEND,
            "DELETE FROM known WHERE message = '2'",
            READ,
        ],
        "Policies" => vec![
            "ALTER TABLE pgmq.q_q ENABLE ROW LEVEL SECURITY; CREATE POLICY p ON pgmq.q_q USING (message::integer % 2 = 1)",
            ROLE,
            INSERT,
            SEND,
            READ,
        ],
        "Grants" => vec![
            ROLE,
            SEND,
            READ,
            "SELECT msg_id FROM pgmq.set_vt('q', 3, 0)",
            READ,
            "SELECT pgmq.archive('q', 1)",
        ],
        "An added column" => vec![
            "ALTER TABLE pgmq.q_q ADD shop text DEFAULT 'south', ADD n integer GENERATED ALWAYS AS (message::integer) STORED",
            "INSERT INTO pgmq.q_q (vt, message, shop) VALUES (now(), '5', 'north'), (now(), '6', NULL), (now(), '7', DEFAULT)",
            SEND,
            "SELECT pgmq.create('q')",
            "SELECT shop, n FROM pgmq.q_q ORDER BY msg_id",
            "ALTER TABLE pgmq.q_q DROP shop",
            INSERT,
        ],
        "INSERT" => vec![
            INSERT,
            "INSERT INTO pgmq.q_q (vt, message) VALUES ('infinity', '6')",
            READ,
            "SELECT msg_id FROM pgmq.set_vt('q', 5, 0)",
            READ,
        ],
        "UPDATE, also of `vt`" => vec![
            "UPDATE pgmq.q_q SET message = '9', vt = now() + interval '1 hour' WHERE msg_id = 1",
            READ,
            "UPDATE pgmq.q_q SET vt = clock_timestamp()",
            READ,
        ],
        "DELETE and TRUNCATE" => {
            vec![
                "DELETE FROM pgmq.q_q WHERE msg_id = 1",
                READ,
                "TRUNCATE pgmq.q_q",
                "SELECT count(*) FROM pgmq.q_q",
            ]
        }
        "A trigger function with unqualified names" => vec![
            "CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO heard DEFAULT VALUES; RETURN NULL; END';
            CREATE TRIGGER t AFTER INSERT ON pgmq.q_q EXECUTE FUNCTION note()",
            SEND,
        ],
        "INSERT with `msg_id`" => {
            vec!["INSERT INTO pgmq.q_q (msg_id, vt) OVERRIDING SYSTEM VALUE VALUES (9, now())"]
        }
        "`ON CONFLICT`" => vec!["INSERT INTO pgmq.q_q (vt) VALUES (now()) ON CONFLICT DO NOTHING"],
        "INSERT after `WITH … DELETE`" => vec![
            "WITH d AS (DELETE FROM pgmq.a_q RETURNING *) INSERT INTO pgmq.q_q (vt, message) SELECT vt, message FROM d",
        ],
        "`RETURNING` an added column" => {
            vec![
                "ALTER TABLE pgmq.q_q ADD shop text",
                "INSERT INTO pgmq.q_q (vt) VALUES (now()) RETURNING shop",
            ]
        }
        "An added column with the name of one in `vtq.orders`" => {
            vec!["ALTER TABLE pgmq.q_q ADD expires_at timestamptz", SEND]
        }
        "COPY into the table" => vec!["COPY pgmq.q_q FROM '/dev/null'"],
        "A row that references a message by a foreign key" => {
            vec!["CREATE TABLE notes (id bigint REFERENCES pgmq.q_q)", "INSERT INTO notes VALUES (1)"]
        }
        "`GRANT ON SEQUENCE`" => vec!["GRANT USAGE ON SEQUENCE pgmq.q_q_msg_id_seq TO pg_monitor"],
        "`ALTER SEQUENCE`" => vec!["ALTER SEQUENCE pgmq.q_q_msg_id_seq RESTART 100"],
        "COPY from the table" => vec!["COPY pgmq.q_q TO '/dev/null'"],
        "`pg_get_serial_sequence`" => vec!["SELECT pg_get_serial_sequence('pgmq.q_q', 'msg_id')"],
        "Another index" => vec![
            "CREATE INDEX by_payload ON pgmq.q_q (message)",
            "SELECT reltuples > 0 FROM pg_class WHERE relname = 'by_payload'",
        ],
        "A trigger that uses the table's name or whole row" => {
            vec![
                "CREATE TRIGGER t AFTER INSERT ON pgmq.q_q FOR EACH ROW EXECUTE FUNCTION hear('name')",
                SEND,
                HEARD,
            ]
        }
        "A publication" => vec![
            "CREATE PUBLICATION feed FOR TABLE pgmq.q_q",
            "SELECT schemaname, tablename FROM pg_publication_tables ORDER BY 1",
        ],
        _ => panic!("the row has no statements: {row}"),
    }
}

/// The rows and the row count of each statement, or its SQLSTATE. Nothing is committed.
async fn run(s: &Session, statements: &[&str]) -> Vec<Result<Vec<String>, String>> {
    s.run("BEGIN; SELECT setval(s.seqrelid, 3) FROM pg_sequence AS s WHERE s.seqrelid::regclass::text ~ '_q_(msg_id_)?seq'").await;
    let mut results = Vec::new();
    for statement in statements {
        s.run("SAVEPOINT step").await;
        results.push(match s.client.simple_query(statement).await {
            Ok(messages) => Ok(messages.iter().filter_map(describe).collect()),
            Err(error) => {
                s.run("ROLLBACK TO step").await;
                Err(error.code().unwrap().code().to_owned())
            }
        });
    }
    s.run("ROLLBACK").await;
    results
}

fn describe(message: &SimpleQueryMessage) -> Option<String> {
    match message {
        SimpleQueryMessage::Row(row) => {
            Some(format!("{:?}", (0..row.len()).map(|i| row.get(i)).collect::<Vec<_>>()))
        }
        SimpleQueryMessage::CommandComplete(count) => Some(format!("{count} rows")),
        _ => None,
    }
}

#[tokio::test]
async fn each_statement_compares_with_pgmq_as_the_manual_says() {
    let (theirs, ours) = (Session::empty().await, with_queue().await);
    theirs.run(pgmq_itself()).await;
    theirs.run("SELECT pgmq.create('q')").await;
    theirs.run(SETUP).await;
    ours.run(SETUP).await;
    let table = PAGE.lines().skip_while(|line| !line.starts_with("| On `pgmq.q_orders`")).skip(2);
    let rows: Vec<Vec<&str>> = table
        .take_while(|line| !line.is_empty())
        .map(|line| line.split('|').map(str::trim).collect())
        .collect();
    assert!(rows.len() > 20);

    for row in rows {
        let statements = statements(row[1]);
        let (expected, actual) = (run(&theirs, &statements).await, run(&ours, &statements).await);
        let verdict = match (expected.last(), actual.last()) {
            _ if expected == actual => "same",
            (Some(Ok(_)), Some(Err(_))) => "fails",
            _ => "differs",
        };
        assert!(expected[0].is_ok(), "{}: {expected:?}", row[1]);
        assert_eq!(verdict, row[2], "{}\nPGMQ: {expected:?}\nvtq: {actual:?}", row[1]);
    }
}
