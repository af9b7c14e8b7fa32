//! `just bench soak` tells what grows from what goes up and down.

#[path = "../src/soak/growth.rs"]
mod growth;

use growth::{Course, Growth};

/// Samples of each second, of a process that has 20 MiB, 6 more before each snapshot, and this growth.
fn course(seconds: u32, grows_by_a_minute: f64) -> Option<Growth> {
    let mut course = Course::default();
    for second in 0..seconds {
        let second = f64::from(second);
        let since_snapshot = second % 37.0 / 37.0;
        course.add(
            second,
            20.0 + 6.0 * since_snapshot + second / 60.0 * grows_by_a_minute,
        );
    }
    course.growth()
}

#[test]
fn a_saw_tooth_is_no_growth() {
    for minutes in [10, 30, 60] {
        let growth = course(60 * minutes, 0.0).expect("long enough");
        assert!(growth.by.abs() < 3.0, "{minutes} minutes: {growth:?}");
    }
}

/// 6.5 KiB for each of a hundred clients a minute.
#[test]
fn a_leak_shows_under_a_saw_tooth() {
    let growth = course(30 * 60, 0.65).expect("long enough");
    assert!((growth.by - 9.75).abs() < 1.0, "{growth:?}");
    assert!((growth.seconds - 900.0).abs() < 1.0, "{growth:?}");
}

/// What a process takes until it is warm is in the first half.
#[test]
fn only_the_second_half_counts() {
    let mut course = Course::default();
    for second in 0..1_000 {
        course.add(f64::from(second), f64::from(second.min(400)));
    }
    assert_eq!(course.growth().map(|growth| growth.by), Some(0.0));
}

#[test]
fn a_short_run_says_nothing() {
    assert_eq!(course(500, 100.0), None);
    assert_eq!(Course::default().growth(), None);
}
