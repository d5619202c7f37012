//! Spelling suggestions.

/// The word in `known` that is closest to `word`, if it is close enough to be a typo.
///
/// A third of the letters, and at least one, may differ. Swapping adjacent letters counts as one edit.
pub fn did_you_mean<'a>(word: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    known
        .into_iter()
        .map(|candidate| (edit_distance(word, candidate), candidate))
        .filter(|(distance, candidate)| *distance <= (candidate.len() / 3).max(1))
        .min_by_key(|(distance, _)| *distance)
        .map(|(_, candidate)| candidate)
}

/// The number of typing errors between two words, apart from case, hyphens and underscores.
#[must_use]
pub fn edit_distance(word: &str, known: &str) -> usize {
    // It takes quadratic time.
    const MAX_WORD_BYTES: usize = 128;
    if word.len() > MAX_WORD_BYTES {
        return usize::MAX;
    }
    strsim::osa_distance(&fold(word), &fold(known))
}

/// Makes camelCase, snake_case and kebab-case compare equal.
pub(crate) fn fold(word: &str) -> String {
    word.to_lowercase().replace(['_', '-'], "")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn typos_are_recognised_and_other_words_are_not() {
        let known = ["replicas", "name", "maxPerNode", "env"];
        let table = [
            ("replica", Some("replicas")),
            ("repilcas", Some("replicas")),
            ("max_per_node", Some("maxPerNode")),
            ("maxpernode", Some("maxPerNode")),
            ("nmae", Some("name")),
            ("environment", None),
            ("zzz", None),
        ];
        for (word, expected) in table {
            assert_eq!(did_you_mean(word, known), expected, "{word}");
        }
    }
}
