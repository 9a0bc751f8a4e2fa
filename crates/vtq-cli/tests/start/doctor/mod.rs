//! Every finding of `vtq doctor` goes away when the fix that it prints is applied.

mod access;
mod coverage;
mod declarations;
mod queues;
mod schema;
mod server;
mod standstill;
mod unavailable;
mod workers;

use std::path::Path;
use std::process::Command;

use serde_json::Value;
use tokio_postgres::Client;
use vtq_tests::{connect, wait_until};

use crate::worker::{Ended, LIMIT, Worker, World};

/// A database with queue `q`, and the URL that `vtq doctor` and the fixes connect to.
struct Site {
    world: World,
    url: String,
    /// A superuser's session.
    admin: Client,
}

/// A finding, with the fix as `vtq doctor` prints it.
#[derive(Debug)]
struct Finding {
    code: String,
    severity: String,
    text: String,
    fix: String,
}

impl Site {
    async fn new(options: &str) -> Self {
        let world = World::with_options(options).await;
        let url = world.db.url().to_owned();
        Self { admin: connect(&url).await, url, world }
    }

    /// Uses another server, where vtq is installed.
    async fn at(url: &str) -> Self {
        Self { world: World::new().await, url: url.to_owned(), admin: connect(url).await }
    }

    async fn sql(&self, sql: &str) {
        self.admin.batch_execute(sql).await.unwrap_or_else(|error| panic!("{sql}: {error:?}"));
    }

    async fn until(&self, condition: &str) {
        let query = format!("SELECT ({condition}) IS TRUE");
        wait_until(LIMIT, condition, async || self.admin.query_one(&query, &[]).await.unwrap().get(0)).await;
    }

    /// Creates a role without privileges, and returns its name and a URL that acts as it.
    async fn role(&self) -> (String, String) {
        let role = format!("{}_role", self.world.db.name());
        self.sql(&format!("DROP ROLE IF EXISTS {role}; CREATE ROLE {role}")).await;
        let separator = if self.url.contains('?') { '&' } else { '?' };
        let url = format!("{}{separator}options=-c%20role%3D{role}", self.url);
        (role, url)
    }

    /// Starts a shell command line in which `vtq` is the program under test.
    fn shell(&self, line: &str) -> Worker {
        let vtq = self.world.vtq(&[]);
        let mut command = Command::new("sh");
        for (name, value) in vtq.get_envs() {
            match value {
                Some(value) => command.env(name, value),
                None => command.env_remove(name),
            };
        }
        let programs = Path::new(vtq.get_program()).parent().unwrap();
        command
            .env("PATH", format!("{}:{}", programs.display(), std::env::var("PATH").unwrap()))
            .env("DATABASE_URL", &self.url)
            .current_dir(self.world.folder.path())
            .args(["-c", &line.replace("vtq start", "exec vtq start")]);
        Worker::start(&mut command)
    }

    async fn doctor(&self, url: &str, args: &[&str]) -> Ended {
        Worker::start(self.world.vtq(&["doctor"]).args(args).env("DATABASE_URL", url)).ended().await
    }

    async fn findings(&self, url: &str) -> Vec<Value> {
        let ended = self.doctor(url, &["--json"]).await;
        serde_json::from_str(&ended.stdout).unwrap_or_else(|_| panic!("{ended:?}"))
    }

    /// Waits until doctor reports the finding, or until it no longer does.
    async fn wait(&self, url: &str, code: &str, is_wanted: bool) -> Option<Value> {
        let started = std::time::Instant::now();
        loop {
            let all = self.findings(url).await;
            let found = all.iter().find(|finding| finding["code"] == code);
            if found.is_some() == is_wanted {
                return found.cloned();
            }
            assert!(started.elapsed() < LIMIT, "{code} should be reported: {is_wanted}\n{all:#?}");
            tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        }
    }

    async fn finding_at(&self, url: &str, code: &str) -> Finding {
        let found = self.wait(url, code, true).await.unwrap();
        let field = |name: &str| found[name].as_str().unwrap_or_else(|| panic!("no {name}: {found}"));
        let printed = self.doctor(url, &[]).await.stdout;
        // The numbers in a finding can change between the two runs.
        let without_numbers = |text: &str| text.replace(|c: char| c.is_ascii_digit(), "");
        let says: String = without_numbers(field("says")).chars().take(14).collect();
        let start = format!("{}: {says}", without_numbers(field("object")));
        let mut lines = printed.lines().skip_while(|line| !without_numbers(line).contains(&start));
        let (text, fix) = lines.next().zip(lines.next()).unwrap_or_else(|| panic!("{found}\n{printed}"));
        let fix = fix.trim().to_owned();
        Finding { code: code.to_owned(), severity: field("severity").to_owned(), text: text.to_owned(), fix }
    }

    async fn finding(&self, code: &str) -> Finding {
        self.finding_at(&self.url, code).await
    }

    async fn gone(&self, finding: &Finding) {
        self.wait(&self.url, &finding.code, false).await;
    }

    /// Runs the statements or the command of a fix to their end, in a new session.
    async fn apply(&self, fix: &str) {
        let runnable = runnable(fix);
        if runnable.starts_with("vtq ") {
            let ended = self.shell(runnable).ended().await;
            return assert_eq!(ended.code, Some(0), "{runnable}: {ended:?}");
        }
        let client = connect(&self.url).await;
        // One statement at a time, as psql runs pasted text.
        for statement in runnable.split_inclusive("; ") {
            client.batch_execute(statement).await.unwrap_or_else(|error| panic!("{statement}: {error:?}"));
        }
    }

    /// Checks that a finding is reported, and that its fix alone removes it.
    async fn fix(&self, code: &str) -> Finding {
        let finding = self.finding(code).await;
        self.apply(&finding.fix).await;
        self.gone(&finding).await;
        finding
    }

    /// Starts the worker that a fix recommends.
    fn start(&self, finding: &Finding, handler: &str) -> Worker {
        self.shell(&runnable(&finding.fix).replace("COMMAND", handler).replace("DIRECT_URL", "$DATABASE_URL"))
    }
}

/// Returns the command or the statements of a fix, without the instruction before them.
fn runnable(fix: &str) -> &str {
    let is_runnable = |text: &str| {
        let word = text.split(' ').next().unwrap();
        word == "vtq" || word.len() > 1 && word.chars().all(|letter| letter.is_ascii_uppercase())
    };
    let tails = fix.match_indices(": ").map(|(at, _)| &fix[at + 2..]);
    std::iter::once(fix).chain(tails).find(|text| is_runnable(text)).unwrap_or_else(|| panic!("{fix}"))
}
