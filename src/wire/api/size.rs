//! Keeps responses that gather users' objects within gRPC's default message size of 4 MiB.

use prost::Message;
use quorate_model::task::cut;

use crate::generated::api as pb;

/// The space for the items of one response. The rest of the 4 MiB is left for its other fields.
pub const MAX_ITEMS_BYTES: usize = 3 << 20;
/// The most that a field's key and length add to an item.
const FRAMING_BYTES: usize = 8;
/// The length to which the paths and values of a large diff are shortened.
const SHORT_BYTES: usize = 256;

/// The space that is left in a response.
#[derive(Debug)]
pub struct ByteBudget {
    left: usize,
    is_unused: bool,
}

impl ByteBudget {
    /// A budget of `bytes`.
    #[must_use]
    pub const fn new(bytes: usize) -> Self {
        Self { left: bytes, is_unused: true }
    }

    /// Charges an item if it fits. The first one always does, so that a listing makes progress.
    pub fn admit(&mut self, item: &impl Message) -> bool {
        let bytes = item.encoded_len() + FRAMING_BYTES;
        let fits = std::mem::take(&mut self.is_unused) || bytes <= self.left;
        if fits {
            self.left = self.left.saturating_sub(bytes);
        }
        fits
    }

    /// The leading items that fit.
    pub fn take<M: Message>(mut self, items: impl IntoIterator<Item = M>) -> Vec<M> {
        items.into_iter().take_while(|item| self.admit(item)).collect()
    }
}

impl Default for ByteBudget {
    fn default() -> Self {
        Self::new(MAX_ITEMS_BYTES)
    }
}

/// Makes a diff fit in about `bytes`: first by shortening long texts, then by summarizing its end in one entry.
pub fn fit_diff(diff: &mut Vec<pb::FieldDiff>, bytes: usize) {
    let fitting = |diff: &[pb::FieldDiff]| {
        let mut budget = ByteBudget { left: bytes, is_unused: false };
        diff.iter().take_while(|field| budget.admit(*field)).count()
    };
    if fitting(diff) == diff.len() {
        return;
    }
    for text in diff.iter_mut().flat_map(|field| [&mut field.path, &mut field.old, &mut field.new]) {
        shorten(text, SHORT_BYTES);
    }
    let omitted = diff.split_off(fitting(diff));
    if !omitted.is_empty() {
        diff.push(pb::FieldDiff {
            kind: pb::DiffKind::Changed.into(),
            path: format!("({} more fields)", omitted.len()),
            replaces_tasks: omitted.iter().any(|field| field.replaces_tasks),
            ..pb::FieldDiff::default()
        });
    }
}

/// Ends a text that is longer than `bytes` there, with an ellipsis.
pub fn shorten(text: &mut String, bytes: usize) {
    if text.len() > bytes {
        *text = format!("{}…", cut(text, bytes));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn field(bytes: usize) -> pb::FieldDiff {
        pb::FieldDiff { path: "labels.a".into(), new: "x".repeat(bytes), ..pb::FieldDiff::default() }
    }

    #[test]
    fn a_budget_takes_a_prefix_of_at_least_one_item() {
        let taken = |sizes: &[usize]| ByteBudget::new(1000).take(sizes.iter().copied().map(field)).len();
        assert_eq!(taken(&[400, 400, 400, 1]), 2);
        assert_eq!(taken(&[5000, 1]), 1);
        assert_eq!(taken(&[]), 0);
    }

    #[test]
    fn a_diff_is_shortened_only_as_far_as_needed() {
        let fitted = |mut diff, bytes| {
            fit_diff(&mut diff, bytes);
            diff
        };
        assert_eq!(fitted(vec![field(900)], 1000), [field(900)]);

        let shortened = fitted(vec![field(5000), field(5)], 1000);
        assert!(shortened[0].new.ends_with("x…") && shortened[0].new.len() < 300);
        assert_eq!(shortened[1], field(5));

        let mut many = vec![field(200); 10];
        many[9].replaces_tasks = true;
        let summarized = fitted(many, 1000);
        assert_eq!(summarized.len(), 5);
        assert_eq!((summarized[4].path.as_str(), summarized[4].replaces_tasks), ("(6 more fields)", true));
    }
}
