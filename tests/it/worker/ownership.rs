//! A worker owns its handlers: none outlives it, and a panic or a blocked runtime harms only the job at fault.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use vtq::worker::{Handler, batch_fn, handler_fn};
use vtq::{Message, QueueOptions};

use super::{Fixture, LONG_LEASE, until};

/// Counts the handlers that have started, and those that have ended.
#[derive(Default)]
struct Counts(AtomicUsize, AtomicUsize);

impl Counts {
    async fn hang<T>(self: Arc<Self>) -> T {
        struct Running(Arc<Counts>);
        impl Drop for Running {
            fn drop(&mut self) {
                self.0.1.fetch_add(1, Ordering::SeqCst);
            }
        }
        self.0.fetch_add(1, Ordering::SeqCst);
        let _running = Running(self);
        std::future::pending().await
    }

    fn get(&self) -> (usize, usize) {
        (self.0.load(Ordering::SeqCst), self.1.load(Ordering::SeqCst))
    }
}

async fn drop_worker(counts: &Counts, handler: impl Handler) {
    let fixture = Fixture::new(QueueOptions::new().visibility_timeout(LONG_LEASE)).await;
    fixture.send_all(0..10).await;
    let worker = fixture.start_with(handler, 2, |builder| builder.grace(Duration::from_secs(3600)));
    until("two handlers", async || counts.get() == (2, 0)).await;

    worker.kill();

    until("their end", async || counts.get().1 == 2).await;
    assert_eq!((fixture.live().await, counts.get()), (10, (2, 2)));
}

#[tokio::test]
async fn dropped_worker_drops_its_handlers() {
    let counts = Arc::<Counts>::default();
    let shared = counts.clone();

    drop_worker(&counts, handler_fn(move |_, _| shared.clone().hang::<()>())).await;
}

#[tokio::test]
async fn dropped_worker_drops_its_batches() {
    let counts = Arc::<Counts>::default();
    let shared = counts.clone();

    drop_worker(&counts, batch_fn(1, Duration::ZERO, move |_| shared.clone().hang())).await;
}

struct PanicsWhenDropped;

impl Drop for PanicsWhenDropped {
    fn drop(&mut self) {
        panic!("in a destructor");
    }
}

#[tokio::test]
async fn each_panic_is_a_failure_with_its_location() {
    let fixture = Fixture::new(QueueOptions::new().max_attempts(1).timeout(Duration::from_millis(500))).await;
    fixture.send_all(0..4).await;
    let handler = handler_fn(|message: Message, _| {
        let number: u8 = message.decode().unwrap();
        assert!(number != 0, "the same text");
        async move {
            assert!(number != 1, "the same text");
            if number == 2 {
                let _value = PanicsWhenDropped;
                std::future::pending::<()>().await;
            }
        }
    });

    let worker = fixture
        .start_with(handler, 1, |builder| builder.grace(Duration::ZERO).on_event(|_| panic!("in a hook")));

    until("all outcomes", async || fixture.dead().await == 3 && fixture.archived().await == 1).await;
    let located = format!("SELECT count(*) FROM vtq.q_dlq WHERE headers::text LIKE '%{}:%'", file!());
    assert_eq!(fixture.number(&located).await, 3);
    assert_eq!(fixture.number("SELECT count(*) FROM vtq.dlq_causes('q')").await, 3);
    let code = fixture.text("SELECT error_code FROM vtq.q_attempts WHERE msg_id = 1").await;
    assert!(code.starts_with("it.worker.ownership.rs-"), "{code}");
    worker.stop().await;
}

#[tokio::test(flavor = "current_thread")]
async fn handler_that_blocks_the_runtime_uses_no_attempt_of_the_others() {
    let fixture = Fixture::new(QueueOptions::new().max_attempts(1).timeout(Duration::from_secs(2))).await;
    fixture.send_all([false, false, true]).await;
    let handler = handler_fn(async |message: Message, _| {
        tokio::time::sleep(Duration::from_millis(50)).await;
        if message.decode().unwrap() {
            std::thread::sleep(Duration::from_secs(5));
        }
        for _ in 0..3 {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    });

    let worker = fixture.start(handler, |builder| builder.grace(Duration::from_millis(100)));

    until("all outcomes", async || fixture.live().await == 0).await;
    assert_eq!(fixture.text("SELECT string_agg(message::text, ' ') FROM vtq.q_dlq").await, "true");
    assert_eq!(worker.stop().await.late, 0);
}
