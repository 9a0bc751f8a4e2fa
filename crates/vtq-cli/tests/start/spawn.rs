//! `--spawn`, with a handler process that needs no package. The suite `conformance` covers the packages.

use vtq_tests::wait_until;

use crate::worker::{LIMIT, World};

/// Each process runs its jobs in turn. It exits at the payload `"crash"`.
const PROGRAM: &str = r#"
exec <&"$VTQ_SOCKET_FD" >&"$VTQ_SOCKET_FD"
echo '{"protocol": 2, "queues": [{"name": "q", "kinds": ["a"]}]}'
while read -r frame; do
    [[ $frame =~ \"id\":([0-9]+) ]] && id=${BASH_REMATCH[1]}
    case $frame in
        *'"type":"ping"'*) echo '{"type": "pong"}' ;;
        *'"type":"job"'*)
            echo "{\"type\": \"started\", \"id\": $id}"
            [[ $frame != *'"crash"' ]] || exit 1
            echo "{\"type\": \"result\", \"id\": $id, \"outcome\": \"done\"}" ;;
    esac
done"#;

#[tokio::test]
async fn job_that_crashes_its_handler_process_costs_no_other_job_an_attempt() {
    let world = World::with_options(r#"{"max_attempts": 1}"#).await;
    for payload in [r#""crash""#, "2", "3"] {
        world.send_with(payload, Some(r#"{"vtq_kind": "a"}"#)).await;
    }

    let _worker = world.start(&["--spawn", "bash", "-c", PROGRAM]);

    wait_until(LIMIT, "the queue to be empty", async || world.count("vtq.q").await == 0).await;
    assert_eq!([world.fate(1).await, world.fate(2).await, world.fate(3).await], ["dead", "done", "done"]);
}
