use super::Verdict;

/// C2: a bounded read that saw `index` must be at least as new as `min_index`.
///
/// # Errors
/// It is older.
pub fn within_bound(min_index: u64, index: u64) -> Verdict {
    match index >= min_index {
        true => Ok(()),
        false => {
            Err(format!("C2: a bounded read saw index {index}, and {min_index} was known before its bound"))
        }
    }
}

/// C2: reads with a session token are monotonic across managers.
#[derive(Debug, Default)]
pub struct Session {
    seen: u64,
}

impl Session {
    /// The session read or wrote the state at `index`.
    ///
    /// # Errors
    /// It knew more before.
    pub fn sees(&mut self, index: u64) -> Verdict {
        if index < self.seen {
            return Err(format!("C2: a session that had seen index {} was shown index {index}", self.seen));
        }
        self.seen = index;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_that_goes_back_is_found() {
        let mut session = Session::default();
        assert_eq!(session.sees(5), Ok(()));
        assert_eq!(session.sees(5), Ok(()));
        assert!(session.sees(4).is_err());
    }

    #[test]
    fn a_read_beyond_its_bound_is_found() {
        assert_eq!(within_bound(5, 5), Ok(()));
        assert!(within_bound(5, 4).is_err());
    }
}
