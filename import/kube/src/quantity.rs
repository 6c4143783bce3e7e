//! Quantities, such as `250m` and `1.5Gi`.

/// More than any size, and few enough for the arithmetic.
const MAX_DIGITS: usize = 19;

/// In thousandths, rounded up. `None` for a negative quantity too.
pub(crate) fn millis(text: &str) -> Option<i128> {
    let text = text.strip_prefix('+').unwrap_or(text);
    let (number, suffix) =
        text.split_at(text.find(|letter: char| !letter.is_ascii_digit() && letter != '.').unwrap_or(text.len()));
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits: i128 = format!("{whole}{fraction}").parse().ok().filter(|_| number.len() <= MAX_DIGITS)?;
    let binary = (1..).zip(["Ki", "Mi", "Gi", "Ti", "Pi", "Ei"]).find(|(_, name)| *name == suffix);
    let decimal = (-3..).zip(["n", "u", "m", "", "k", "M", "G", "T", "P", "E"]).find(|(_, name)| *name == suffix);
    let (factor, exponent): (i128, i32) = match (binary, decimal) {
        (Some((power, _)), _) => (1 << (10 * power), 0),
        (None, Some((power, _))) => (1, 3 * power),
        (None, None) => (1, suffix.strip_prefix(['e', 'E'])?.parse::<i8>().ok()?.into()),
    };
    let exponent = exponent + 3 - i32::try_from(fraction.len()).ok()?;
    let scale = 10_i128.checked_pow(exponent.unsigned_abs())?;
    let value = digits.checked_mul(factor)?;
    let millis = if exponent >= 0 { value.checked_mul(scale)? } else { value / scale + i128::from(value % scale > 0) };
    Some(millis).filter(|millis| *millis < 1 << 80)
}
