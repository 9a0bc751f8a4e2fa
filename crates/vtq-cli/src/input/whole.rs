//! Reads an input that is needed in one piece, with a limit on its size.

use std::io::{self, Read};

/// The limit for one payload. PostgreSQL cannot store a larger `jsonb` value.
pub(crate) const PAYLOAD_MIB: u64 = 256;

/// Reads to the end, but fails as soon as the input exceeds the limit.
pub(crate) fn read(input: impl Read, max_mib: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let mut limited = input.take(max_mib * 1024 * 1024 + 1);
    limited.read_to_end(&mut bytes)?;
    if limited.limit() == 0 {
        return Err(io::Error::other(format!("it is larger than the limit of {max_mib} MiB")));
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn input_at_the_limit_is_read_and_an_endless_one_is_refused() {
        assert_eq!(read(io::repeat(b' ').take(1 << 20), 1).unwrap().len(), 1 << 20);
        assert_eq!(
            read(io::repeat(b' '), 1).unwrap_err().to_string(),
            "it is larger than the limit of 1 MiB"
        );
    }
}
