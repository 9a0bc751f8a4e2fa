//! Random values of each kind that serde has come back equal from an enqueue, a step and a result, or are rejected.

use std::collections::BTreeMap;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde::{Deserialize, Serialize};
use vtq::{Context, ErrorKind, Failure, JobWithResult, QueueOptions};

use super::Fixture;

const SEED: u64 = 5;
const MINUTE: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
enum Sample {
    Unit,
    Bool(bool),
    Integers(i8, u64, i64, i128, u128),
    Float(Option<f64>),
    Single { value: Option<f32> },
    Text(String, char),
    List(Vec<Sample>),
    Map(BTreeMap<i64, Sample>),
}

impl Sample {
    fn random(random: &mut StdRng, depth: u32) -> Self {
        const FLOATS: [f64; 6] =
            [f64::NAN, f64::INFINITY, f64::NEG_INFINITY, f64::MAX, f64::MIN_POSITIVE, 5e-324];
        const TEXTS: [&str; 6] = ["", "null", "\\u0000", "\0", "1e999", "\"\u{1f600}\n"];
        let members = 0..random.random_range(0..4);
        match random.random_range(0..if depth < 2 { 12 } else { 8 }) {
            0 => Self::Unit,
            1 => Self::Bool(random.random()),
            2 => Self::Integers(
                random.random(),
                random.random(),
                random.random(),
                random.random(),
                random.random(),
            ),
            3 => Self::Float(FLOATS.get(random.random_range(0..8)).copied()),
            4 => Self::Float(Some(f64::from_bits(random.random()))),
            5 => Self::Float(Some(random.random::<f64>() * 1000.0)),
            6 => Self::Single { value: Some(f32::from_bits(random.random())) },
            7 => Self::Text(TEXTS[random.random_range(0..TEXTS.len())].to_owned(), random.random()),
            8 | 9 => Self::List(members.map(|_| Self::random(random, depth + 1)).collect()),
            _ => Self::Map(members.map(|_| (random.random(), Self::random(random, depth + 1))).collect()),
        }
    }

    fn is_storable(&self) -> bool {
        match self {
            Self::Float(value) => value.is_none_or(f64::is_finite),
            Self::Single { value } => value.is_none_or(f32::is_finite),
            Self::Text(text, letter) => !text.contains('\0') && *letter != '\0',
            Self::List(members) => members.iter().all(Self::is_storable),
            Self::Map(members) => members.values().all(Self::is_storable),
            Self::Unit | Self::Bool(_) | Self::Integers(..) => true,
        }
    }
}

#[derive(Serialize, Deserialize)]
enum Echo {
    Values(Vec<Sample>),
    NanInStep,
    NanInResult,
}

impl JobWithResult for Echo {
    const QUEUE: &'static str = "q";
    const KIND: Option<&'static str> = Some("echo");
    type State = ();
    type Output = Vec<Sample>;

    async fn compute(self, (): &(), context: Context) -> Result<Vec<Sample>, Failure> {
        let nan = vec![Sample::Float(Some(f64::NAN))];
        match self {
            Self::Values(values) => context.checkpoint("copy", async || Ok(values)).await,
            Self::NanInStep => context.checkpoint("copy", async || Ok(nan)).await,
            Self::NanInResult => Ok(nan),
        }
    }
}

#[tokio::test]
async fn each_value_comes_back_equal_or_is_rejected_when_it_is_sent() {
    let f = Fixture::new(QueueOptions::new()).await;
    let worker = f.start_custom(|builder| builder.job::<Echo>(()));
    let mut random = StdRng::seed_from_u64(SEED);
    let (storable, others): (Vec<_>, Vec<_>) =
        (0..2000).map(|_| Sample::random(&mut random, 0)).partition(Sample::is_storable);

    let returned = f.vtq.call_for_result(&Echo::Values(storable.clone()), MINUTE).await.unwrap();

    assert!(returned.len() == storable.len() && others.len() > 100);
    for (returned, sent) in returned.iter().zip(&storable) {
        assert_eq!(returned, sent);
    }
    for other in others {
        let error = f.vtq.enqueue(&Echo::Values(vec![other.clone()])).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::InvalidPayload, "{other:?}");
    }
    for (job, expected) in [(Echo::NanInStep, "InvalidStep"), (Echo::NanInResult, "invalid_result")] {
        let error = f.vtq.call_for_result(&job, MINUTE).await.unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
    }
    worker.stop().await;
}
