//! The `KEY=VALUE` lines in which scripts describe a machine.

#[derive(Debug)]
pub(super) struct Facts(pub(super) String);

impl Facts {
    /// The values of `key` that are not empty.
    pub(super) fn all(&self, key: &str) -> Vec<&str> {
        let values = self.0.lines().filter_map(|line| line.strip_prefix(key)?.strip_prefix('='));
        values.filter(|value| !value.is_empty()).collect()
    }

    pub(super) fn get(&self, key: &str) -> Option<&str> {
        self.all(key).first().copied()
    }
}
