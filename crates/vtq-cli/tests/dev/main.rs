//! `vtq dev`. Each test has its own projects and servers.

#![allow(clippy::unwrap_used)]

mod commands;
mod lifetime;
mod machine;
mod programs;
mod projects;
mod readme;
mod webhooks;
