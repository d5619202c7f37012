use std::collections::BTreeMap;

use super::Verdict;

/// Reported state that must survive a crash; `None` if not reported.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Memory {
    /// Its term: it gave a vote there, or refused the leaders of all earlier ones.
    pub term: Option<u64>,
    /// Whom it voted for in that term, and whether that one leads.
    pub vote: Option<(u64, bool)>,
    /// The last entry in its newest snapshot.
    pub snapshot: Option<u64>,
}

/// R3: state that a member has reported is durable and never regresses.
#[derive(Debug, Default)]
pub struct Durable(BTreeMap<u64, Memory>);

impl Durable {
    /// What member `id` knows now.
    ///
    /// # Errors
    /// It has forgotten something.
    pub fn knows(&mut self, id: u64, now: Memory) -> Verdict {
        let before = self.0.entry(id).or_default();
        // A vote may switch to the elected leader.
        if let (Some((first, _)), Some((then, false))) = (before.vote, now.vote)
            && before.term == now.term
            && first != then
        {
            return Err(format!("R3: {id:016x} voted for {first:016x} and then for {then:016x} in one term"));
        }
        before.vote = now.vote.or(before.vote);
        let watermarks =
            [("term", &mut before.term, now.term), ("snapshot", &mut before.snapshot, now.snapshot)];
        for (what, before, now) in watermarks {
            if now.is_some() && now < *before {
                let from = before.unwrap_or(0);
                let to = now.unwrap_or(0);
                return Err(format!("R3: the {what} of {id:016x} went back from {from} to {to}"));
            }
            *before = now.or(*before);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_forgotten_vote_is_found() {
        let mut durable = Durable::default();
        let voted = Memory { term: Some(3), vote: Some((1, false)), snapshot: Some(10) };
        assert_eq!(durable.knows(7, voted), Ok(()));
        assert_eq!(durable.knows(7, Memory { term: Some(4), ..voted }), Ok(()));
        assert_eq!(durable.knows(7, Memory::default()), Ok(()), "it has just started");
        assert!(durable.knows(7, voted).is_err(), "it can vote again in term 4");
        assert_eq!(durable.knows(8, voted), Ok(()));
        assert!(durable.knows(8, Memory { vote: Some((2, false)), ..voted }).is_err(), "two votes in a term");
        assert_eq!(durable.knows(8, Memory { vote: Some((2, true)), ..voted }), Ok(()), "it was elected");
        assert!(durable.knows(8, Memory { snapshot: Some(9), ..voted }).is_err(), "a lost snapshot");
    }
}
