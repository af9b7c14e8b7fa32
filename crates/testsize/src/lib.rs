//! Chooses the size of tests that loop over seeds, orders or rounds.
//!
//! By default such a test runs a small fixed sample, which checks the behaviour. With `MQRAFT_TEST_SIZE=full` it runs
//! every case, which searches for bugs. This crate has no dependencies, so that the pure crates' tests can use it.

/// Whether tests run at full size.
///
/// # Panics
///
/// If the variable has an unknown value, so that a typo cannot shrink a run.
pub fn is_full() -> bool {
    match std::env::var("MQRAFT_TEST_SIZE").as_deref() {
        Ok("full") => true,
        Ok("sample") | Err(_) => false,
        Ok(other) => panic!("MQRAFT_TEST_SIZE is `sample` or `full`, not {other:?}"),
    }
}

/// Returns the value for the present size.
pub fn sized<T>(sample: T, full: T) -> T {
    if is_full() { full } else { sample }
}

/// Returns all cases at full size, and otherwise `count` of them, evenly spread from the first to the last.
pub fn sample<T>(count: usize, cases: impl IntoIterator<Item = T>) -> Vec<T> {
    let cases: Vec<T> = cases.into_iter().collect();
    if is_full() || cases.len() <= count {
        return cases;
    }
    let (last, gaps) = (cases.len() - 1, (count - 1).max(1));
    let is_chosen = |index: usize| (0..count).any(|n| n * last / gaps == index);
    let cases = cases.into_iter().enumerate();
    cases
        .filter_map(|(index, case)| is_chosen(index).then_some(case))
        .collect()
}
