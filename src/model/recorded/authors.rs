//! The author of a write, as records name it.

use std::fmt::Display;

const MANAGER: &str = "manager ";

/// The author of what a leader writes by itself.
#[must_use]
pub fn manager(name: impl Display) -> String {
    format!("{MANAGER}{name}")
}

/// Whether an author is a [`manager`].
#[must_use]
pub fn is_manager(author: &str) -> bool {
    author.starts_with(MANAGER)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_authors_of_released_managers_are_understood() {
        assert_eq!(manager("m1"), "manager m1");
        assert!(is_manager("manager m1"));
        assert!(!is_manager("manager-ann"));
    }
}
