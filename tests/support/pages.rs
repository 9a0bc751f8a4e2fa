//! The pages whose Rust examples `cargo test --doc` compiles. Examples without `no_run` also run.

#[doc = include_str!("../../docs/manual/rust.md")]
struct RustGuide;

#[doc = include_str!("../../docs/manual/steps.md")]
struct Steps;

#[doc = include_str!("../../docs/manual/schedules.md")]
struct Schedules;

#[doc = include_str!("../../docs/manual/topics.md")]
struct Topics;

#[doc = include_str!("../../docs/manual/scaling.md")]
struct Scaling;
