//! Maps keys and ids to shards. It mirrors `vtq.shard_of`, which is authoritative.

use sha2::{Digest, Sha256};

use crate::message::MessageId;

/// The bits of an ID above these are the number of the shard that issued it.
const SHARD_SHIFT: u32 = 45;

/// Returns the part of a key that is hashed: the text in leading braces, or else the whole key.
pub(crate) fn tag(key: &str) -> &str {
    let braced = key.strip_prefix('{').and_then(|rest| rest.split_once('}'));
    braced.map(|(tag, _)| tag).filter(|tag| !tag.is_empty()).unwrap_or(key)
}

/// The shard of a key among `count`, unless it is pinned to another.
pub(super) fn of_key(key: &str, count: usize) -> usize {
    let (mut shard, mut hash) = (0, Sha256::digest(tag(key)));
    loop {
        let chance = u32::from_be_bytes([0, hash[0], hash[1], hash[2]]);
        let further = ((shard + 1) << 24) / (u64::from(chance) + 1);
        if further >= count as u64 {
            return shard as usize;
        }
        (shard, hash) = (further, Sha256::digest(hash));
    }
}

/// Returns the shard that issued an id. An id outside every shard's range maps to the first shard.
pub(crate) fn of_id(id: MessageId, count: usize) -> usize {
    usize::try_from(id >> SHARD_SHIFT).ok().filter(|shard| *shard < count).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    /// `tests/it/shards/send.rs` asks the database for the same keys.
    #[test]
    fn keys_hash_as_they_do_in_sql() {
        assert_eq!(
            ["ann", "{ann}7", "{}ann", "{ann", "Zoë"].map(|key| super::of_key(key, 256)),
            [84, 84, 76, 209, 41]
        );
    }
}
