//! Sizes in options.

/// Parses a size as engines do: `10m` means 10 MiB.
pub(crate) fn parse(text: &str) -> Option<u64> {
    let text = text.trim().to_ascii_lowercase();
    let digits = text.trim_end_matches(|letter: char| !letter.is_ascii_digit());
    let unit = text.get(digits.len()..)?.trim().trim_end_matches('b').trim_end_matches('i');
    let power = match unit {
        "" => 0,
        "k" => 1,
        "m" => 2,
        "g" => 3,
        "t" => 4,
        _ => return None,
    };
    let bytes = digits.parse::<f64>().ok()? * 1024_f64.powi(power);
    format!("{bytes:.0}").parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_parsed_like_by_the_engine() {
        for (text, expected) in [
            ("100", Some(100)),
            ("2m", Some(2 << 20)),
            ("1.5 KiB", Some(1536)),
            ("1GB", Some(1 << 30)),
            ("-1", None),
            ("x", None),
        ] {
            assert_eq!(parse(text), expected, "{text}");
        }
    }
}
