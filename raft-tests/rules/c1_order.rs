use super::Verdict;

/// C1, by index: no response is older than one received before its call began. Responses carry their index,
/// so no search is needed.
#[derive(Debug, Default)]
pub struct Order {
    newest: u64,
}

impl Order {
    /// The highest index in any response so far, which a new call must observe.
    pub fn min_index(&self) -> u64 {
        self.newest
    }

    /// A linearizable read that began at `min_index` saw the state at `index`.
    ///
    /// # Errors
    /// It is too old.
    pub fn read(&mut self, min_index: u64, index: u64) -> Verdict {
        self.newest = self.newest.max(index);
        if index >= min_index {
            return Ok(());
        }
        Err(format!("C1: a linearizable read saw index {index}, and {min_index} was known before it began"))
    }

    /// A write that was first sent at `min_index` was done at `index`.
    ///
    /// # Errors
    /// That is before it was sent.
    pub fn write(&mut self, min_index: u64, index: u64) -> Verdict {
        self.newest = self.newest.max(index);
        if index > min_index {
            return Ok(());
        }
        Err(format!("C1: a write has index {index}, and {min_index} was known before it was sent"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stale_read_is_found() {
        let mut order = Order::default();
        assert_eq!(order.write(order.min_index(), 5), Ok(()));
        let before = order.min_index();
        assert_eq!(order.write(before, 6), Ok(()));
        assert_eq!(order.read(before, 5), Ok(()), "it began before the write was acknowledged");
        assert!(order.read(order.min_index(), 5).is_err());
        assert!(order.write(order.min_index(), 6).is_err());
    }
}
