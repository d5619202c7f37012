use super::Verdict;

/// O2 in the log: what a leader planned in a term is done in that term or not at all.
///
/// # Errors
/// It was done in another one.
pub fn planned(index: u64, plan: u64, term: u64) -> Verdict {
    if plan == term {
        return Ok(());
    }
    Err(format!("O2: what was planned in term {plan} was done in term {term}, at index {index}"))
}

/// O2 at the leader: the leader of `term` sends no orders once a later term, `newest`, has a leader.
///
/// # Errors
/// `newest` is later than `term`.
pub fn ordered(term: u64, newest: u64) -> Verdict {
    if term >= newest {
        return Ok(());
    }
    Err(format!("O2: the leader of term {term} gives orders, and another one leads term {newest}"))
}

/// O2 at the agents: an agent obeys no leader that is older than one that it has obeyed. Leaders are ordered by epoch,
/// then by term.
#[derive(Debug, Default)]
pub struct Obeyed((u64, u64));

impl Obeyed {
    /// The agent does what the leader of `term` in `epoch` says.
    ///
    /// # Errors
    /// That leader was replaced.
    pub fn obeys(&mut self, epoch: u64, term: u64) -> Verdict {
        let newest = self.0.max((epoch, term));
        let before = std::mem::replace(&mut self.0, newest);
        if before <= (epoch, term) {
            return Ok(());
        }
        Err(format!(
            "O2: an agent that had obeyed epoch {} term {} obeyed epoch {epoch} term {term}",
            before.0, before.1
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_order_from_a_deposed_leader_is_found() {
        assert_eq!(planned(5, 2, 2), Ok(()));
        assert!(planned(5, 2, 3).is_err());
        assert_eq!(ordered(3, 3), Ok(()));
        assert!(ordered(2, 3).is_err());
        let mut agent = Obeyed::default();
        assert_eq!(agent.obeys(1, 9), Ok(()));
        assert_eq!(agent.obeys(2, 1), Ok(()), "a recovery begins with low terms");
        assert!(agent.obeys(1, 10).is_err());
        assert!(agent.obeys(2, 0).is_err());
    }
}
