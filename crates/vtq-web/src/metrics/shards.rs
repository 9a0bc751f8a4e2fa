//! The gauges for shards. A single database is reported as shard 0.

use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;
use vtq::admin::{DifferenceKind, ShardDifference};

use super::gauge::{Number, flag};

type Gauges = Family<[(&'static str, String); 1], Number>;

const KINDS: [(DifferenceKind, &str); 5] = [
    (DifferenceKind::Missing, "missing"),
    (DifferenceKind::Name, "name"),
    (DifferenceKind::Options, "options"),
    (DifferenceKind::Defaults, "defaults"),
    (DifferenceKind::Pause, "pause"),
];

/// Registers the availability of each shard and, if all shards were compared, the number of their differences.
pub(super) fn register(registry: &mut Registry, available: &[bool], differences: Option<&[ShardDifference]>) {
    let (up, counts) = (Gauges::default(), Gauges::default());
    for (shard, is_up) in available.iter().enumerate() {
        up.get_or_create(&[("shard", shard.to_string())]).set(flag(*is_up));
    }
    let count = |kind| Some(differences?.iter().filter(|difference| difference.kind == kind).count());
    if count(DifferenceKind::Unavailable) == Some(0) {
        for (kind, name) in KINDS {
            counts.get_or_create(&[("kind", name.into())]).set(count(kind).unwrap_or(0) as f64);
        }
    }
    registry.register("shard_up", "Whether the shard is available", up);
    registry.register("shard_differences", "Differences between the configurations of the shards", counts);
}
