//! The key sequence that leaves an attached container running.

/// Finds a key sequence in what the user types.
#[derive(Clone, Debug)]
pub(crate) struct DetachKeys {
    sequence: Vec<u8>,
    /// The latest keys, which are withheld while they may become the sequence.
    pending: Vec<u8>,
}

impl DetachKeys {
    /// Parses Docker's notation, such as `ctrl-p,ctrl-q`.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let code = |key: &str| match (key.as_bytes(), key.strip_prefix("ctrl-").map(str::as_bytes)) {
            (&[plain], _) => Ok(plain),
            (_, Some(&[key @ (b'@'..=b'_' | b'a'..=b'z')])) => Ok(key.to_ascii_uppercase() - b'@'),
            _ => Err(format!("invalid key {key:?}: expected a character, or one such as ctrl-p")),
        };
        Ok(Self { sequence: text.split(',').map(code).collect::<Result<_, _>>()?, pending: Vec::new() })
    }

    /// The bytes to forward, and whether the sequence has followed them.
    pub(super) fn filter(&mut self, typed: &[u8]) -> (Vec<u8>, bool) {
        let mut forwarded = Vec::new();
        for &key in typed {
            self.pending.push(key);
            while !self.sequence.starts_with(&self.pending) {
                forwarded.push(self.pending.remove(0));
            }
            if self.pending == self.sequence {
                return (forwarded, true);
            }
        }
        (forwarded, false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_whole_sequence_is_withheld() {
        let mut keys = DetachKeys::parse("ctrl-p,q").unwrap();
        assert_eq!(keys.filter(b"a\x10"), (b"a".to_vec(), false));
        assert_eq!(keys.filter(b"bq\x10\x10"), (b"\x10bq\x10".to_vec(), false));
        assert_eq!(keys.filter(b"qz"), (Vec::new(), true));
        assert!(["", "ctrl-1", "ab", "a,", "é"].iter().all(|text| DetachKeys::parse(text).is_err()));
    }
}
