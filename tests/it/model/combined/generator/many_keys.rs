//! Generates the beginning of a history with more lanes than an admission takes.

use super::super::step::{Call, Item, Send, Step};
use super::super::world::{Lane, Queue};
use super::Generator;

impl Generator {
    /// From 200 due arrivals, the lanes take turns by name.
    pub(super) fn many_keys(&mut self, messages_per_lane: usize) -> Vec<Step> {
        let lanes = (0..35).flat_map(|key| [Lane::Group(key), Lane::Exclusive(key)]);
        let delays = [vec![None; messages_per_lane], vec![Some(1)]].concat();
        let send = |delay| {
            let items =
                lanes.clone().map(|lane| Item { n: self.number(), key: None, lane: Some(lane) }).collect();
            Step::Call(0, Queue::Main, Call::Send(Send { items, delay, ..Send::default() }))
        };
        delays.into_iter().map(send).collect()
    }
}
