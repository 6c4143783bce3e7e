//! An error and its causes in one line.

use std::error::Error;
use std::fmt;

/// Displays an error with its causes, each after a colon: `cannot start the supervisor: permission denied`.
///
/// Many libraries put the cause into the message and return it as the source too. Such a cause is shown once.
#[derive(Debug, Clone, Copy)]
pub struct ErrorChain<'a>(pub &'a (dyn Error + 'a));

impl fmt::Display for ErrorChain<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = self.0.to_string();
        for cause in std::iter::successors(self.0.source(), |&error| error.source()) {
            let cause = cause.to_string();
            if !text.contains(&cause) {
                text.push_str(": ");
                text.push_str(&cause);
            }
        }
        f.write_str(&text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug)]
    struct Failure(&'static str, Option<Box<Failure>>);

    impl fmt::Display for Failure {
        fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str(self.0)
        }
    }

    impl Error for Failure {
        fn source(&self) -> Option<&(dyn Error + 'static)> {
            self.1.as_deref().map(|cause| cause as _)
        }
    }

    #[test]
    fn each_cause_is_shown_once() {
        let refused = Failure("connection refused", None);
        let connect = Failure("cannot connect (connection refused)", Some(refused.into()));
        let pull = Failure("cannot pull the image", Some(connect.into()));
        assert_eq!(ErrorChain(&pull).to_string(), "cannot pull the image: cannot connect (connection refused)");
    }
}
