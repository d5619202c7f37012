use super::{Effects, Verdict};

/// C5: a write reported as not applied never takes effect. `values` identifies those writes.
///
/// # Errors
/// One was done.
pub fn refused(values: impl IntoIterator<Item = u32>, effects: &Effects) -> Verdict {
    match values.into_iter().find_map(|value| Some((value, effects.of(value)?))) {
        None => Ok(()),
        Some((value, done)) => {
            Err(format!("C5: the write of {value} was refused, and done at {}", done.index))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_write_that_was_done_is_found() {
        let mut effects = Effects::default();
        effects.entry(5, 0, &[1]).unwrap();
        assert_eq!(refused([2, 3], &effects), Ok(()));
        assert!(refused([2, 1], &effects).is_err());
    }
}
