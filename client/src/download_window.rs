//! The hours of the day in which a node downloads.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use jiff::civil::Time;

/// The longest sleep before the clock is read again. It may be set meanwhile, and daylight saving time may begin.
const RECHECK: Duration = Duration::from_secs(30);

/// A daily span of local time, such as `22:00-06:00`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DownloadWindow {
    opens: Time,
    closes: Time,
}

impl FromStr for DownloadWindow {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let time = |text: &str| Time::strptime("%H:%M", text.trim()).ok();
        let window =
            text.split_once('-').and_then(|(opens, closes)| Some(Self { opens: time(opens)?, closes: time(closes)? }));
        let window = window.filter(|window| window.opens != window.closes);
        window.ok_or_else(|| format!("must be two different times of the day such as \"22:00-06:00\", not {text:?}"))
    }
}

impl fmt::Display for DownloadWindow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.opens.strftime("%H:%M"), self.closes.strftime("%H:%M"))
    }
}

impl DownloadWindow {
    fn contains(self, time: Time) -> bool {
        if self.opens < self.closes {
            (self.opens..self.closes).contains(&time)
        } else {
            !(self.closes..self.opens).contains(&time)
        }
    }

    fn is_open(self) -> bool {
        self.contains(jiff::Zoned::now().time())
    }

    /// Returns when it has opened or closed.
    async fn changed(self) {
        let was_open = self.is_open();
        while self.is_open() == was_open {
            tokio::time::sleep(RECHECK).await;
        }
    }
}

/// Runs `download` while the window is open. It is dropped when the window closes, and begun again the next day.
pub(crate) async fn within<F: Future>(
    window: Option<DownloadWindow>,
    announce: impl Fn(String),
    mut download: impl FnMut() -> F,
) -> F::Output {
    let Some(window) = window else { return download().await };
    loop {
        if window.is_open() {
            tokio::select! {
                result = download() => return result,
                () = window.changed() => {}
            }
        } else {
            announce(window.to_string());
            window.changed().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_window_may_span_midnight() {
        let open_hours = |text: &str| {
            let window: DownloadWindow = text.parse().unwrap();
            (0..24).filter(|hour| window.contains(jiff::civil::time(*hour, 0, 0, 0))).collect::<Vec<_>>()
        };
        assert_eq!(open_hours("01:00-03:30"), [1, 2, 3]);
        assert_eq!(open_hours("22:00 - 2:00"), [0, 1, 22, 23]);
        for invalid in ["", "22:00", "22-06", "25:00-01:00", "01:00-01:00"] {
            assert!(invalid.parse::<DownloadWindow>().is_err(), "{invalid}");
        }
    }
}
