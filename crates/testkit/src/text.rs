//! Assertions about text that print the text when they fail.

/// Assertions about output, logs and files.
pub trait Text {
    /// Asserts that the text contains these words.
    #[track_caller]
    fn assert_contains(&self, words: &str);

    /// Asserts that the text does not contain these words.
    #[track_caller]
    fn assert_lacks(&self, words: &str);
}

impl Text for str {
    fn assert_contains(&self, words: &str) {
        assert!(self.contains(words), "{words:?} is not in:\n{self}");
    }

    fn assert_lacks(&self, words: &str) {
        assert!(!self.contains(words), "{words:?} is in:\n{self}");
    }
}
