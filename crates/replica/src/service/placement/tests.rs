//! Candidates on one queue, in virtual time.
