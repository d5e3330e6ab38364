//! Parses and formats the decimal numbers in headers and records, eight digits at a time.
//!
//! Every send parses a timestamp and formats an offset and a checksum. Treating eight digits as the bytes of one `u64`
//! replaces a loop with a few multiplications. The browser client (feature `small`) uses only the loops.

const ZEROS: u64 = u64::from_le_bytes([b'0'; 8]);
/// The smallest number with more than eight digits.
pub(crate) const NINE_DIGITS: u32 = 100_000_000;

/// Formats a number below [`NINE_DIGITS`] as eight ASCII digits with leading zeros, packed into a `u64`. The first
/// digit is in the least significant byte.
#[inline]
pub(crate) fn eight_digits(number: u32) -> u64 {
    // Compute all digits in parallel within one `u64`. First split the number into two groups of four digits, then into
    // four groups of two, then into single digits. The last two splits divide by 100 and by 10, using a multiplication
    // and a shift.
    let fours = u64::from(number / 10_000) | u64::from(number % 10_000) << 32;
    let hundreds = (fours * 10_486) >> 20 & 0x0000_007F_0000_007F;
    let twos = hundreds | (fours - 100 * hundreds) << 16;
    let tens = (twos * 103) >> 10 & 0x000F_000F_000F_000F;
    tens | (twos - 10 * tens) << 8 | ZEROS
}

/// Returns the digits of a positive number below [`NINE_DIGITS`] without leading zeros, and the digit count.
#[inline]
pub(super) fn significant_digits(number: u32) -> ([u8; 8], usize) {
    let digits = eight_digits(number);
    let zeros = (digits ^ ZEROS).trailing_zeros() / 8;
    ((digits >> (8 * zeros)).to_le_bytes(), 8 - zeros as usize)
}

/// Parses a decimal `i32` with an optional sign. Returns `None` on invalid input or overflow.
pub(crate) fn parse_i32(text: &[u8]) -> Option<i32> {
    i32::try_from(parse_i64(text)?).ok()
}

/// Parses a decimal `i64` with an optional sign. Returns `None` on invalid input or overflow.
#[inline]
pub(crate) fn parse_i64(text: &[u8]) -> Option<i64> {
    // Fast path: most numbers in a send request's header have one digit.
    if let [digit @ b'0'..=b'9'] = text { Some(i64::from(digit - b'0')) } else { parse_long(text) }
}

fn parse_long(text: &[u8]) -> Option<i64> {
    let (negative, mut digits) = match text {
        [] | [b'-' | b'+'] => return None,
        [sign @ (b'-' | b'+'), digits @ ..] => (*sign == b'-', digits),
        digits => (false, digits),
    };
    let mut value = 0;
    if !super::IS_SMALL
        && let Some((first, rest)) = digits.split_first_chunk()
    {
        value = parse_eight(*first)?;
        digits = rest;
    }
    for digit in digits {
        let digit = digit.wrapping_sub(b'0');
        if digit > 9 || value >= u64::MAX / 10 {
            return None;
        }
        value = value * 10 + u64::from(digit);
    }
    if negative { 0_i64.checked_sub_unsigned(value) } else { i64::try_from(value).ok() }
}

fn parse_eight(text: [u8; 8]) -> Option<u64> {
    let digits = u64::from_le_bytes(text) ^ ZEROS;
    // A byte is above 9 if its high nibble is nonzero, either before or after adding 6.
    if (digits | digits.wrapping_add(0x0606_0606_0606_0606)) & 0xF0F0_F0F0_F0F0_F0F0 != 0 {
        return None;
    }
    let twos = (digits * 10 + (digits >> 8)) & 0x00FF_00FF_00FF_00FF;
    let fours = (twos * 100 + (twos >> 16)) & 0x0000_FFFF_0000_FFFF;
    Some((fours & 0xFFFF) * 10_000 + (fours >> 32))
}

#[cfg(test)]
mod tests {
    use alloc::format;
    use alloc::string::ToString;

    use super::*;

    #[test]
    fn formatting_matches_std() {
        // The upper and lower four digits are converted independently, so these inputs cover every value of each half.
        for number in (1..10_000).flat_map(|half| [half, half * 10_000, half * 10_001]) {
            assert_eq!(eight_digits(number).to_le_bytes(), format!("{number:08}").as_bytes());
            let (digits, len) = significant_digits(number);
            assert_eq!(&digits[..len], number.to_string().as_bytes());
        }
    }

    #[test]
    fn parsing_matches_std() {
        let texts = ["9223372036854775807", "-9223372036854775808", "+0000000000000000000001", "18446744073709551616"];
        for text in texts.iter().flat_map(|text| (0..=text.len()).map(|len| &text.as_bytes()[..len])) {
            let mutated = (0..text.len())
                .flat_map(|at| (0..=u8::MAX).map(move |byte| [&text[..at], &[byte], &text[at + 1..]].concat()));
            for text in mutated.chain([text.to_vec()]) {
                assert_eq!(parse_i64(&text), str::from_utf8(&text).ok().and_then(|text| text.parse().ok()), "{text:?}");
            }
        }
    }
}
