use std::collections::BTreeMap;

/// R2: what is committed at an index is the same on all members, forever. `T` is what the entry did.
#[derive(Debug)]
pub struct Entries<T>(BTreeMap<u64, (u64, T)>);

impl<T> Default for Entries<T> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<T: PartialEq> Entries<T> {
    /// A member applied the entry of `term` at `index`, and it did `what`.
    ///
    /// # Errors
    /// Another member, or the same one before a restart, has another entry there.
    pub fn applied(&mut self, index: u64, term: u64, what: T) -> Result<(), String> {
        match self.0.get(&index) {
            None => drop(self.0.insert(index, (term, what))),
            Some((known, _)) if *known != term => {
                return Err(format!("R2: index {index} has an entry of term {known} and one of term {term}"));
            }
            Some((_, known)) if *known != what => {
                return Err(format!(
                    "R2: the entry at index {index} of term {term} did two different things"
                ));
            }
            Some(_) => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_entry_in_the_same_place_is_found() {
        let mut entries = Entries::default();
        assert_eq!(entries.applied(5, 1, "a"), Ok(()));
        assert_eq!(entries.applied(5, 1, "a"), Ok(()));
        assert!(entries.applied(5, 1, "b").is_err(), "a reused log id");
        assert!(entries.applied(5, 2, "a").is_err(), "a committed entry was replaced");
    }
}
