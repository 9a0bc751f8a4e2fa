//! Binary encodings of intervals, timestamps and raw JSON.

use std::error::Error as StdError;
use std::fmt;
use std::time::Duration;

use chrono::{DateTime, Utc};
use serde_json::value::RawValue;
use tokio_postgres::types::private::BytesMut;
use tokio_postgres::types::{FromSql, IsNull, ToSql, Type, to_sql_checked};

type Boxed = Box<dyn StdError + Sync + Send>;

/// A duration as a PostgreSQL `interval`.
///
/// A duration that exceeds the range is sent as the longest interval, which every function rejects with a clear error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Interval(pub(crate) Duration);

impl ToSql for Interval {
    fn to_sql(&self, _: &Type, out: &mut BytesMut) -> Result<IsNull, Boxed> {
        let micros = i64::try_from(self.0.as_micros()).unwrap_or(i64::MAX - 1);
        out.extend_from_slice(&micros.to_be_bytes());
        // Days and months stay 0, because vtq's durations are elapsed time and not calendar time.
        out.extend_from_slice(&[0; 8]);
        Ok(IsNull::No)
    }

    fn accepts(ty: &Type) -> bool {
        *ty == Type::INTERVAL
    }

    to_sql_checked!();
}

impl<'a> FromSql<'a> for Interval {
    fn from_sql(_: &Type, raw: &'a [u8]) -> Result<Self, Boxed> {
        const DAY: i64 = 24 * 3600 * 1_000_000;
        let micros = i64::from_be_bytes(raw.get(..8).ok_or("short interval")?.try_into()?);
        let days = i32::from_be_bytes(raw.get(8..12).ok_or("short interval")?.try_into()?);
        let months = i32::from_be_bytes(raw.get(12..16).ok_or("short interval")?.try_into()?);
        let days = i64::from(days) + 30 * i64::from(months);
        let micros = days
            .checked_mul(DAY)
            .and_then(|whole| whole.checked_add(micros))
            .ok_or("interval out of range")?;
        Ok(Self(Duration::from_micros(micros.max(0).unsigned_abs())))
    }

    fn accepts(ty: &Type) -> bool {
        *ty == Type::INTERVAL
    }
}

/// A timestamp decoded from a `timestamptz`.
///
/// It avoids the calendar arithmetic of the driver's chrono conversion, which matters because each message has four
/// timestamps.
pub(crate) struct Moment(pub(crate) DateTime<Utc>);

impl<'a> FromSql<'a> for Moment {
    fn from_sql(_: &Type, raw: &'a [u8]) -> Result<Self, Boxed> {
        /// The offset from the Unix epoch to PostgreSQL's epoch, the year 2000.
        const SHIFT: i64 = 946_684_800_000_000;
        let micros = i64::from_be_bytes(raw.try_into()?).checked_add(SHIFT);
        let instant = micros.and_then(DateTime::from_timestamp_micros);
        Ok(Self(instant.ok_or("timestamp out of range")?))
    }

    fn accepts(ty: &Type) -> bool {
        *ty == Type::TIMESTAMPTZ
    }
}

/// JSON text to be sent as `jsonb`.
#[derive(Clone, Copy)]
pub(crate) struct Json<T>(pub(crate) T);

impl<T: AsRef<str>> fmt::Debug for Json<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The driver logs parameters with `Debug`, so the content is left out.
        write!(f, "{} bytes of JSON", self.0.as_ref().len())
    }
}

impl<T: AsRef<str>> ToSql for Json<T> {
    fn to_sql(&self, _: &Type, out: &mut BytesMut) -> Result<IsNull, Boxed> {
        // The version byte of the binary jsonb format; JSON text follows.
        out.extend_from_slice(&[1]);
        out.extend_from_slice(self.0.as_ref().as_bytes());
        Ok(IsNull::No)
    }

    fn accepts(ty: &Type) -> bool {
        *ty == Type::JSONB
    }

    to_sql_checked!();
}

/// JSON text decoded from `jsonb`, as the server formats it.
pub(crate) struct RawJson(pub(crate) Box<RawValue>);

impl<'a> FromSql<'a> for RawJson {
    fn from_sql(_: &Type, raw: &'a [u8]) -> Result<Self, Boxed> {
        let text = match raw.split_first() {
            Some((1, text)) => std::str::from_utf8(text)?,
            _ => return Err("unknown version of the binary jsonb format".into()),
        };
        #[allow(unsafe_code, reason = "parsing a large payload again is the main cost of relaying it")]
        // SAFETY: The server prints `jsonb` as one valid JSON value, without surrounding whitespace.
        let value = unsafe { RawValue::from_string_unchecked(text.to_owned()) };
        Ok(Self(value))
    }

    fn accepts(ty: &Type) -> bool {
        *ty == Type::JSONB
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn round_trip(duration: Duration) -> Duration {
        let mut out = BytesMut::new();
        Interval(duration).to_sql(&Type::INTERVAL, &mut out).expect("an interval can always be written");
        Interval::from_sql(&Type::INTERVAL, &out).expect("what was written can be read").0
    }

    #[test]
    fn durations_keep_their_microseconds() {
        for duration in [Duration::ZERO, Duration::from_micros(1), Duration::from_secs(36_500 * 86_400)] {
            assert_eq!(round_trip(duration), duration);
        }
    }

    #[test]
    fn timestamps_are_decoded_as_in_chrono() {
        for micros in
            [0, 1, -1, 86_400_000_000, -946_684_800_000_001, 845_000_000_123_456, i64::MIN, i64::MAX]
        {
            let raw = micros.to_be_bytes();

            let read = Moment::from_sql(&Type::TIMESTAMPTZ, &raw).ok().map(|moment| moment.0);

            assert_eq!(read, DateTime::<Utc>::from_sql(&Type::TIMESTAMPTZ, &raw).ok(), "{micros}");
        }
    }

    #[test]
    fn an_excessive_duration_is_sent_as_the_maximum() {
        assert!(round_trip(Duration::MAX) > Duration::from_secs(36_500 * 86_400));
    }

    #[test]
    fn days_and_months_are_read_as_durations() {
        let mut raw = 1_000_000_i64.to_be_bytes().to_vec();
        raw.extend(2_i32.to_be_bytes());
        raw.extend(1_i32.to_be_bytes());

        let read = Interval::from_sql(&Type::INTERVAL, &raw).expect("sixteen bytes are an interval");

        assert_eq!(read.0, Duration::from_secs(1 + 32 * 86_400));
    }
}
