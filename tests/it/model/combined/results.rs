//! Histories in which senders ask for results.
//!
//! They use the generator's steps unchanged, and add a [`Step::Await`] after each send and read. `results.sql` has the
//! invariants.

use super::database::Database;
use super::generator::{Generator, Setup};
use super::history::History;
use super::step::{Call, Step};

const SEEDS: u64 = 12;
const STEPS: usize = 80;

#[tokio::test]
async fn results_follow_their_messages() {
    let mut database = Database::start().await;
    let mut stored_ct = 0;

    for seed in crate::model::seeds_to_run(SEEDS) {
        let (mut generator, setup) = Generator::new(seed);
        let setup = Setup { has_results: true, ..setup };
        let mut history = History::start(&mut database, &setup).await;
        let run = async {
            for _ in 0..STEPS {
                let step = generator.step(&history);
                history.step(&step).await?;
                if matches!(step, Step::Commit(_) | Step::Call(_, _, Call::Send(_) | Call::Read { .. })) {
                    history.step(&Step::Await).await?;
                }
            }
            history.drain().await
        };
        if let Err(violation) = run.await {
            panic!("-- Seed {seed}: {violation}\n{}", history.transcript.join("\n"));
        }
        history.close().await;
        let stored = database.observer.query_one("SELECT count(result) FROM vtq._result", &[]).await.unwrap();
        stored_ct += stored.get::<_, i64>(0);
    }

    assert!(stored_ct > 0, "no history has stored a result");
}
