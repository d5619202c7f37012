//! Numbers and times in headers and pax records.

use rustix::fs::Timespec;

use super::{split_once, until_nul};

const NANOS_PER_SECOND: i128 = 1_000_000_000;

/// Parses an octal or base-256 header field. `tar::Header` would drop the sign and the high bytes.
pub(super) fn field<T: TryFrom<i128>>(bytes: &[u8]) -> Option<T> {
    let (&first, rest) = bytes.split_first()?;
    let is_base_256 = first & 0x80 != 0;
    let value = if is_base_256 {
        let sign_extended = i128::from((first << 1).cast_signed() >> 1);
        rest.iter().fold(sign_extended, |value, &byte| (value << 8) | i128::from(byte))
    } else {
        digits(until_nul(bytes).trim_ascii(), 8)?
    };
    value.try_into().ok()
}

pub(super) fn decimal<T: TryFrom<i128>>(bytes: &[u8]) -> Option<T> {
    if bytes.is_empty() {
        return None;
    }
    digits(bytes, 10)?.try_into().ok()
}

pub(super) fn digits(bytes: &[u8], radix: u32) -> Option<i128> {
    bytes.iter().try_fold(0_i128, |value, &byte| {
        value.checked_mul(radix.into())?.checked_add(char::from(byte).to_digit(radix)?.into())
    })
}

pub(super) fn parse_time(bytes: &[u8]) -> Option<Timespec> {
    let (sign, magnitude) = bytes.strip_prefix(b"-").map_or((1, bytes), |rest| (-1, rest));
    let (seconds, fraction) = split_once(magnitude, b'.').unwrap_or((magnitude, b""));
    if !fraction.iter().all(u8::is_ascii_digit) {
        return None;
    }
    let mut nanos = fraction.to_vec();
    nanos.resize(9, b'0');
    let total = sign * (i128::from(decimal::<u64>(seconds)?) * NANOS_PER_SECOND + digits(&nanos, 10)?);
    Some(Timespec {
        tv_sec: total.div_euclid(NANOS_PER_SECOND).try_into().ok()?,
        tv_nsec: total.rem_euclid(NANOS_PER_SECOND).try_into().ok()?,
    })
}

pub(super) fn format_time(time: Timespec) -> String {
    let total = i128::from(time.tv_sec) * NANOS_PER_SECOND + i128::from(time.tv_nsec);
    let sign = if total < 0 { "-" } else { "" };
    format!("{sign}{}.{:09}", total.abs() / NANOS_PER_SECOND, total.abs() % NANOS_PER_SECOND)
}
