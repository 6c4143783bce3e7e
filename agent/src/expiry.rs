//! Warns of certificates that expire soon.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use orch_tls::{CertificateInfo, FileError};
use parking_lot::Mutex;
use tracing::{error, warn};

/// Longest time between two checks of a certificate's dates.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(3600);
/// Time before a certificate expires at which the operator is warned.
const EARLY_WARNING: SignedDuration = SignedDuration::from_hours(30 * 24);
/// Time before it expires at which the operator is warned again.
const LATE_WARNING: SignedDuration = SignedDuration::from_hours(3 * 24);

/// Time until the next check of a certificate that expires at `not_after`.
pub(super) fn until_next_check(not_after: Timestamp, now: Timestamp) -> Duration {
    // Connections fail as soon as the certificate expires, and the log has to say why.
    let left = Duration::try_from(not_after.duration_since(now)).ok().map(|left| left + Duration::from_secs(1));
    left.map_or(CHECK_INTERVAL, |left| left.min(CHECK_INTERVAL))
}

/// What was logged about the expiry of a certificate.
#[derive(Debug)]
pub(super) struct Expiry {
    /// The purpose of the certificate.
    name: &'static str,
    /// The last logged stage, and the expiry time of the certificate that it was about.
    logged: Mutex<(Timestamp, Lifetime)>,
}

/// How close a certificate is to its expiry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Lifetime {
    Long,
    DaysLeft,
    HoursLeft,
    Invalid,
}

impl Expiry {
    pub(super) const fn new(name: &'static str) -> Self {
        Self { name, logged: Mutex::new((Timestamp::MIN, Lifetime::Long)) }
    }

    /// Logs each stage of the certificate's expiry once.
    pub(super) fn check(&self, certificate: &CertificateInfo, validity: Result<(), FileError>, now: Timestamp) {
        let CertificateInfo { not_before, not_after, .. } = *certificate;
        let left = not_after.duration_since(now);
        // A certificate that is made for days is renewed by a program, which needs no early reminder.
        let is_young = left > not_after.duration_since(not_before) / 3;
        let lifetime = match left {
            _ if validity.is_err() => Lifetime::Invalid,
            _ if is_young => Lifetime::Long,
            left if left < LATE_WARNING => Lifetime::HoursLeft,
            left if left < EARLY_WARNING => Lifetime::DaysLeft,
            _ => Lifetime::Long,
        };
        if std::mem::replace(&mut *self.logged.lock(), (not_after, lifetime)) == (not_after, lifetime) {
            return;
        }
        let name = self.name;
        match validity {
            Err(error) => error!(certificate = name, %error, "certificate is not valid; replace it and send SIGHUP"),
            Ok(()) if lifetime == Lifetime::Long => {}
            Ok(()) => {
                let days_left = left.as_hours() / 24;
                warn!(
                    certificate = name, %not_after, days_left,
                    "certificate expires soon; replace it and send SIGHUP"
                );
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use orch_tls::CertifiedIdentity;
    use orch_tls::create::{AuthorityRequest, Subject, authority};

    use super::*;

    #[test]
    fn the_expiry_of_a_certificate_is_noticed_at_once() {
        let now = Timestamp::now();
        let pause = |left| until_next_check(now + SignedDuration::from_secs(left), now).as_secs();
        assert_eq!((pause(30), pause(0), pause(-5), pause(86_400)), (31, 1, 3600, 3600));
    }

    #[test]
    fn each_stage_of_the_expiry_of_a_certificate_is_logged_once() {
        let dir = tempfile::tempdir().unwrap();
        let valid_for = Duration::from_secs(100 * 24 * 60 * 60);
        let request = AuthorityRequest { subject: Subject::default(), valid_for, permitted_domains: Vec::new() };
        let created = authority(&request, SystemTime::now()).unwrap();
        let path = dir.path().join("both.pem");
        std::fs::write(&path, format!("{}{}", created.certificate, created.key.as_str())).unwrap();
        let certificate = CertifiedIdentity::load(&path, &path).unwrap();
        let expiry = Expiry::new("test");
        let log = tempfile::NamedTempFile::new().unwrap();
        let subscriber = tracing_subscriber::fmt().with_writer(log.reopen().unwrap()).with_ansi(false).finish();
        let _default = tracing::subscriber::set_default(subscriber);
        let mut logged = Vec::new();
        for day in 0..102 {
            let now = Timestamp::now() + SignedDuration::from_hours(day * 24);
            expiry.check(certificate.info(), certificate.check_validity(now), now);
            let text = std::fs::read_to_string(log.path()).unwrap();
            logged.extend(text.lines().skip(logged.len()).map(|line| (day, line.to_owned())));
        }
        let expected = [
            (70, "WARN", "certificate expires soon"),
            (97, "WARN", "certificate expires soon"),
            (100, "ERROR", "certificate is not valid"),
        ];
        assert_eq!(logged.len(), expected.len(), "{logged:#?}");
        for ((day, line), (expected_day, level, message)) in logged.iter().zip(expected) {
            assert!(*day == expected_day && line.contains(level) && line.contains(message), "day {day}: {line}");
        }
    }
}
