//! Suggestions for misspelt names.

/// The known name that is spelled most like `word`; `None` if none resembles it.
pub(crate) fn nearest<'a>(word: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let word = letters(word);
    let distance = |name: &str| strsim::damerau_levenshtein(&word, &letters(name));
    let nearest = known.into_iter().min_by_key(|name| distance(name))?;
    let limit = (word.chars().count() / 3).max(1);
    (distance(nearest) <= limit && !word.is_empty()).then_some(nearest)
}

/// A name in lower case, without the signs between words.
fn letters(name: &str) -> String {
    let letters = name.chars().filter(|c| c.is_alphanumeric());
    letters.flat_map(char::to_lowercase).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_misspelt_name_is_recognised() {
        let known = ["cluster", "voters", "election-timeout", "metric", "id"];
        for (word, meant) in [
            ("VOTER", Some("voters")),
            ("metrik", Some("metric")),
            ("elction_timeout", Some("election-timeout")),
            ("clutser", Some("cluster")),
            ("colour", None),
            ("x", None),
            ("", None),
        ] {
            assert_eq!(nearest(word, known), meant, "{word}");
        }
        assert_eq!(nearest("gw-2", ["gw-1", "gw2"]), Some("gw2"));
    }
}
