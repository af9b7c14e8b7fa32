//! Comparing lists of patterns by their text. Two spellings of one pattern count as different, which only copies more.

/// Whether the patterns `one` certainly copy every file that `other` copy.
pub fn copies_no_less(one: &[String], other: &[String]) -> bool {
    match other.iter().any(|it| is_exception(it)) {
        // The order matters then.
        true => other
            .iter()
            .filter(|it| is_exception(it) || one.contains(it))
            .eq(one),
        false => one.iter().all(|it| is_exception(it) || other.contains(it)),
    }
}

/// Whether the service copies files that a machine's `own` patterns would leave out.
pub fn is_overruled(own: &[String], agreed: &[String]) -> bool {
    !copies_no_less(own, agreed)
}

/// Whether a pattern includes files again that an earlier one excludes.
pub fn is_exception(pattern: &str) -> bool {
    pattern.starts_with('!')
}
