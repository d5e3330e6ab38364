//! Random values from the operating system.

use crate::terminal::CommandError;

pub fn random<const N: usize>() -> Result<[u8; N], CommandError> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes)
        .map_err(|error| CommandError::Failed(format!("cannot get random bytes from the operating system: {error}")))?;
    Ok(bytes)
}

/// Returns 128 random bits as 32 hex digits.
pub fn random_hex() -> Result<String, CommandError> {
    Ok(format!("{:032x}", u128::from_ne_bytes(random()?)))
}
