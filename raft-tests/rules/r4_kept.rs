use std::collections::BTreeSet;

use super::{Effects, Verdict};

/// R4: after the faults, every acknowledged write is at the index reported to its client.
///
/// `acknowledged` pairs values with indexes, and `newest` is the cluster's last index. `without` lists
/// indexes at which a member applied an entry with no effect.
///
/// # Errors
/// One is lost.
pub fn kept(
    acknowledged: impl IntoIterator<Item = (u32, u64)>,
    effects: &Effects,
    without: &BTreeSet<u64>,
    newest: u64,
) -> Verdict {
    for (value, index) in acknowledged {
        if without.contains(&index) {
            return Err(format!("R4: the write of {value} at {index} is lost: a member has nothing there"));
        }
        if index > newest {
            return Err(format!("R4: the write of {value} at {index} is lost; the last index is {newest}"));
        }
        match effects.of(value) {
            Some(done) if done.index == index => {}
            Some(done) => {
                let at = done.index;
                return Err(format!("R4: the write of {value} was acknowledged at {index} and done at {at}"));
            }
            // Nobody may have watched when all who applied it were restarted from a snapshot.
            None if !effects.is_known(index) => {}
            None => return Err(format!("R4: the write of {value}, acknowledged at {index}, is lost")),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_write_is_found() {
        let mut effects = Effects::default();
        effects.entry(5, 0, &[1]).unwrap();
        effects.entry(6, 0, &[]).unwrap();
        let none = BTreeSet::new();
        assert!(kept([(1, 5)], &effects, &[5].into(), 6).is_err(), "a member has nothing there");
        assert_eq!(kept([(1, 5)], &effects, &none, 6), Ok(()));
        assert!(kept([(2, 6)], &effects, &none, 6).is_err(), "something else is at its index");
        assert!(kept([(1, 4)], &effects, &none, 6).is_err(), "told another index");
        assert!(kept([(3, 9)], &effects, &none, 6).is_err(), "beyond the end of the log");
    }
}
