//! Job types for 0.6.0 that additions to the trait `Job` could break. They only have to compile.
#![allow(dead_code)]

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use vtq::*;

/// An application's own way to declare the options of its jobs.
trait Declared {
    type Output;
    const PRIORITY: i16 = 0;

    fn send_options(&self) -> SendOptions;
    fn unique_key(&self) -> String;
    fn keys(&self) -> Vec<String>;
    fn compute(&self) -> Self::Output;
}

#[derive(Serialize, Deserialize)]
struct Envelope<T>(T);

/// It must not overlap with the implementation for every `JobWithResult`.
impl<T: Serialize + DeserializeOwned + Send + Sync + 'static> Job for Envelope<T> {
    const QUEUE: &'static str = "envelopes";
    type State = ();

    async fn run(self, _: &Self::State, _: Context) -> Result<(), Failure> {
        assert_eq!(Self::QUEUE, Envelope::<u8>::QUEUE);
        Ok(())
    }
}

impl Job for Box<Envelope<u8>> {
    const QUEUE: &'static str = "boxes";
    type State = ();

    async fn run(self, state: &(), context: Context) -> Result<(), Failure> {
        (*self).run(state, context).await
    }
}

fn declared<J: Job + Declared>(job: &J) -> (SendOptions, Vec<String>, J::Output) {
    (job.send_options().unique_key(job.unique_key()).priority(J::PRIORITY), job.keys(), job.compute())
}
