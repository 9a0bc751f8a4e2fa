//! A stub for peers that are not compiled in. It is never called.

use anyhow::{Result, bail};

use crate::body::Body;
use crate::terms::Consume;

const ABSENT: &str = "built without the feature `peers`";

#[derive(Debug)]
pub(crate) struct Sender;

impl Sender {
    pub(super) async fn connect(_url: &str) -> Result<Self> {
        bail!(ABSENT)
    }

    pub(super) async fn send(&self, _bodies: Vec<Body>) -> Result<()> {
        bail!(ABSENT)
    }
}

pub(super) async fn install(_url: &str) -> Result<()> {
    bail!(ABSENT)
}

pub(super) async fn work(_consume: Consume) -> Result<()> {
    bail!(ABSENT)
}
