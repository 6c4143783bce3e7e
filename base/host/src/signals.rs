//! Names and numbers of signals.

use nix::sys::signal::Signal;

/// Alternative names, accepted but never returned.
const ALIASES: [(&str, i32); 3] = [("SIGIOT", libc::SIGABRT), ("SIGPOLL", libc::SIGIO), ("SIGCLD", libc::SIGCHLD)];

/// Parses `SIGTERM`, `TERM`, `sigterm`, `SIGRTMIN+3` or `15`; `None` if there is no such signal.
pub fn number(name: &str) -> Option<i32> {
    if let Ok(number) = name.parse::<i32>() {
        return (1..=libc::SIGRTMAX()).contains(&number).then_some(number);
    }
    let upper = name.to_ascii_uppercase();
    let full = if upper.starts_with("SIG") { upper } else { format!("SIG{upper}") };
    if let Ok(signal) = full.parse::<Signal>() {
        return Some(signal as i32);
    }
    if let Some((_, number)) = ALIASES.iter().find(|(known, _)| *known == full) {
        return Some(*number);
    }
    let number = if let Some(rest) = full.strip_prefix("SIGRTMIN") {
        libc::SIGRTMIN() + offset(rest, '+')?
    } else {
        libc::SIGRTMAX() - offset(full.strip_prefix("SIGRTMAX")?, '-')?
    };
    (libc::SIGRTMIN()..=libc::SIGRTMAX()).contains(&number).then_some(number)
}

fn offset(rest: &str, sign: char) -> Option<i32> {
    if rest.is_empty() {
        Some(0)
    } else {
        rest.strip_prefix(sign)?.parse().ok().filter(|offset| (0..64).contains(offset))
    }
}

/// The name of signal `number`; `None` if there is no such signal.
pub fn name(number: i32) -> Option<String> {
    if let Ok(signal) = Signal::try_from(number) {
        return Some(signal.as_str().to_owned());
    }
    let first = libc::SIGRTMIN();
    let last = libc::SIGRTMAX();
    match number {
        _ if number == first => Some("SIGRTMIN".to_owned()),
        _ if number == last => Some("SIGRTMAX".to_owned()),
        _ if first < number && number < last => Some(format!("SIGRTMIN+{}", number - first)),
        _ => None,
    }
}

/// The sorted names for the node attribute `os.signals`.
pub fn advertised() -> Vec<&'static str> {
    let mut names: Vec<&str> = Signal::iterator().map(Signal::as_str).collect();
    names.sort_unstable();
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_signal_is_found_by_its_name() {
        for signal in (1..32).chain(libc::SIGRTMIN()..=libc::SIGRTMAX()) {
            assert_eq!(number(&name(signal).unwrap()), Some(signal));
        }
        assert_eq!(name(0), None);
        assert_eq!(name(libc::SIGRTMAX() + 1), None);
    }

    #[test]
    fn common_spellings_of_a_name_are_accepted() {
        for spelling in ["SIGTERM", "term", "Term", "15"] {
            assert_eq!(number(spelling), Some(libc::SIGTERM), "{spelling}");
        }
        assert_eq!(number("iot"), Some(libc::SIGABRT));
        assert_eq!(number("SIGRTMAX-1"), Some(libc::SIGRTMAX() - 1));
        for wrong in ["", "SIG", "SIGNONE", "0", "-9", "99", "SIGRTMIN+99", "SIGRTMIN3", "SIGRTMAX+1"] {
            assert_eq!(number(wrong), None, "{wrong}");
        }
    }
}
