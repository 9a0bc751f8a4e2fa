//! The Rust conformance program. The test binary runs it when its first argument is [`FLAG`].
#![allow(clippy::print_stdout)]

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{env, fs, hint, process, thread};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::runtime::Builder;
use tokio::time::sleep;
use vtq::schedule::Schedule;
use vtq::worker::Capsule;
use vtq::{Backoff, Context, Failure, Job, SendOptions, Vtq, Worker};

use crate::interpreter::{Part, program};

pub(crate) const FLAG: &str = "--rust-program";

const HOUR: Duration = Duration::from_secs(3600);
const POLL: Duration = Duration::from_millis(20);

/// Defines a job type for each function, and the code that sends and registers them.
macro_rules! jobs {
    ($($name:ident = $run:ident, $options:expr;)+) => {
        $(
            #[derive(Serialize, Deserialize)]
            struct $name(Value);

            impl Job for $name {
                const QUEUE: &'static str = "conformance";
                const KIND: Option<&'static str> = Some(stringify!($run));
                type State = ();

                async fn run(self, (): &(), context: Context) -> Result<(), Failure> {
                    record("started", &context);
                    $run(&self.0, &context).await?;
                    record("finished", &context);
                    Ok(())
                }
            }
        )+

        async fn enqueue(vtq: &Vtq, tx: &tokio_postgres::Transaction<'_>, kind: &str, payload: Value) -> vtq::Result<i64> {
            match kind {
                $(stringify!($run) => vtq.on(tx).enqueue_with(&$name(payload), &$options).await,)+
                _ => panic!("unknown kind {kind}"),
            }
        }

        fn worker(vtq: &Vtq) -> vtq::worker::WorkerBuilder {
            Worker::builder(vtq).capsule(Capsule::job::<Part>(()).concurrency(4))$(.capsule(Capsule::job::<$name>(()).concurrency(4)))+
        }
    };
}

jobs! {
    Echo = echo, SendOptions::new();
    Reply = reply, SendOptions::new().keep_result(HOUR);
    Progress = progress, SendOptions::new();
    Tick = tick, SendOptions::new();
    Flaky = flaky, attempts(3);
    Permanent = permanent, SendOptions::new();
    Later = later, SendOptions::new();
    Defer = defer, SendOptions::new();
    Block = block, SendOptions::new();
    Wait = wait, SendOptions::new();
    Slow = slow, attempts(1).timeout(Duration::from_millis(500));
    Atomic = atomic, attempts(2);
    Script = script, SendOptions::new();
    Program = program, SendOptions::new();
    Good = good, SendOptions::new();
    SleepForever = sleep_forever, SendOptions::new();
    SpinForever = spin_forever, SendOptions::new();
    Crash = crash, SendOptions::new();
}

/// `work` runs on one thread, so that the kind `block` stops every handler, as it does in Python and Node.
pub(crate) fn main(args: &[String]) -> anyhow::Result<()> {
    let mut builder =
        if args == ["start"] { Builder::new_multi_thread() } else { Builder::new_current_thread() };
    let runtime = builder.worker_threads(8).enable_all().build()?;
    let result = runtime.block_on(run(args));
    // Dropping the runtime would wait for stuck handlers.
    runtime.shutdown_background();
    result
}

async fn run(args: &[String]) -> anyhow::Result<()> {
    let url = env::var("DATABASE_URL")?;
    let vtq = Vtq::connect(&url).await?;
    match args.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["migrate"] => {
            vtq.migrate().await?;
            vtq.create::<Echo>().await?;
        }
        ["send", kind, payload, end] => {
            let mut client = vtq_tests::connect(&url).await;
            let tx = client.transaction().await?;
            println!("{}", enqueue(&vtq, &tx, kind, serde_json::from_str(payload)?).await?);
            if end == "commit" { tx.commit().await? } else { tx.rollback().await? }
        }
        ["work" | "start"] => {
            tracing_subscriber::fmt().with_writer(std::io::stderr).init();
            if env::var_os("CONFORMANCE_SCHEDULE").is_some() {
                vtq.schedule_add(&Schedule::job("tick", "* * * * * *", &Tick(json!({})))?).await?;
            }
            let worker = worker(&vtq).drain_timeout(Duration::from_secs(60)).grace(Duration::from_secs(1));
            worker.build()?.run(vtq::shutdown_signal()).await?;
        }
        _ => anyhow::bail!("unknown arguments {args:?}"),
    }
    Ok(())
}

fn attempts(max_attempts: u16) -> SendOptions {
    SendOptions::new().max_attempts(max_attempts).backoff(Backoff::fixed(Duration::from_millis(100)))
}

fn record(event: &str, context: &Context) {
    let message = context.message().unwrap();
    let (id, payload) = (message.id().to_string(), message.decode::<Value>().unwrap().to_string());
    let line = json!({"event": event, "kind": message.kind(), "msg_id": id, "attempt": message.attempt, "payload": payload, "pid": process::id()});
    println!("{line}");
}

fn attempt(context: &Context) -> i32 {
    context.message().unwrap().attempt
}

fn may_finish(payload: &Value) -> bool {
    PathBuf::from(payload["until"].as_str().unwrap()).exists()
}

async fn echo(_: &Value, _: &Context) -> Result<(), Failure> {
    Ok(())
}

async fn reply(payload: &Value, context: &Context) -> Result<(), Failure> {
    context.set_result(&payload["value"]);
    Ok(())
}

async fn progress(payload: &Value, context: &Context) -> Result<(), Failure> {
    context.report_progress(40.0, "resizing");
    wait(payload, context).await
}

async fn tick(_: &Value, _: &Context) -> Result<(), Failure> {
    Ok(())
}

async fn flaky(payload: &Value, context: &Context) -> Result<(), Failure> {
    if i64::from(attempt(context)) <= payload["failures"].as_i64().unwrap() {
        return Err(Failure::new("try again").class("Flaky"));
    }
    Ok(())
}

async fn permanent(_: &Value, _: &Context) -> Result<(), Failure> {
    Err(Failure::permanent("no such order"))
}

async fn later(_: &Value, _: &Context) -> Result<(), Failure> {
    Err(Failure::new("not yet").retry_after(HOUR))
}

async fn defer(_: &Value, _: &Context) -> Result<(), Failure> {
    Err(Failure::defer(HOUR))
}

async fn block(payload: &Value, _: &Context) -> Result<(), Failure> {
    while !may_finish(payload) {
        thread::sleep(POLL);
    }
    Ok(())
}

async fn wait(payload: &Value, context: &Context) -> Result<(), Failure> {
    while !may_finish(payload) {
        tokio::select! {
            () = sleep(POLL) => {}
            _ = context.until_cancelled() => {
                record("cancelled", context);
                return Err(Failure::new("cancelled"));
            }
        }
    }
    Ok(())
}

async fn slow(payload: &Value, context: &Context) -> Result<(), Failure> {
    wait(payload, context).await
}

async fn atomic(_: &Value, context: &Context) -> Result<(), Failure> {
    let tx = context.transaction().await?;
    tx.batch_execute(&format!("INSERT INTO effect (attempt) VALUES ({})", attempt(context))).await?;
    if attempt(context) == 1 {
        return Err(Failure::new("failed before the commit"));
    }
    Ok(tx.done().await?)
}

async fn script(payload: &Value, context: &Context) -> Result<(), Failure> {
    let mut values = Vec::new();
    for action in payload["actions"].as_array().unwrap() {
        values.push(match act(action, context).await {
            Err(_) if action["catch"] == true => json!("caught"),
            value => value?,
        });
    }
    context.set_result(&values);
    Ok(())
}

async fn act(action: &Value, context: &Context) -> Result<Value, Failure> {
    let (name, read_ct) = (action["name"].as_str().unwrap(), context.lease().read_ct);
    let duration = Duration::from_secs_f64(action["seconds"].as_f64().unwrap());
    let list = |key| action[key].as_array().unwrap().iter();
    let delivery = || async move { Ok::<_, Failure>(json!(read_ct)) };
    match action["do"].as_str().unwrap() {
        "step" => context.step(name, delivery).await,
        "nested" => context.step(name, || context.step("inner", delivery)).await,
        "transaction" => {
            let insert = async |tx: &vtq::worker::Transaction| {
                tx.execute("INSERT INTO effect (attempt) VALUES ($1)", &[&read_ct]).await?;
                delivery().await
            };
            context.step_in_transaction(name, insert).await
        }
        "sleep" => context.sleep(name, duration).await.map(Value::from),
        "wait" => context.wait(name, duration).await,
        "any" => {
            let among: Vec<_> = list("among").filter_map(Value::as_str).collect();
            context.wait_any(name, &among, duration).await.map(Value::from)
        }
        "call" => {
            let children: Vec<_> =
                list("children").map(|actions| Script(json!({"actions": actions}))).collect();
            context.call(name, &children).await.map(Value::Array)
        }
        "fail_first" if read_ct == 1 => Err(Failure::new("try again")),
        "die_first" if read_ct == 1 => Err(Failure::permanent("no such order")),
        _ => Ok(Value::Null),
    }
}

/// Writes the process ID to the file of the job's exclusive key, and reports an earlier job that still has it.
fn take_key(payload: &Value, context: &Context) {
    let Some(file) = payload["key_file"].as_str() else { return };
    if fs::read_to_string(file).is_ok_and(|pid| !pid.is_empty() && Path::new("/proc").join(pid).exists()) {
        record("overlap", context);
    }
    fs::write(file, process::id().to_string()).unwrap();
}

async fn good(payload: &Value, context: &Context) -> Result<(), Failure> {
    take_key(payload, context);
    sleep(Duration::from_millis(2)).await;
    payload["key_file"].as_str().map(fs::remove_file).transpose().unwrap();
    Ok(())
}

async fn sleep_forever(payload: &Value, context: &Context) -> Result<(), Failure> {
    take_key(payload, context);
    thread::sleep(HOUR);
    Ok(())
}

async fn spin_forever(payload: &Value, context: &Context) -> Result<(), Failure> {
    take_key(payload, context);
    loop {
        hint::spin_loop();
    }
}

#[expect(clippy::exit, reason = "the scenario needs a handler that ends its process")]
async fn crash(payload: &Value, context: &Context) -> Result<(), Failure> {
    take_key(payload, context);
    process::exit(70)
}
