//! Functions of Sprig for semantic versions.

use semver::{Comparator, Op, Version, VersionReq};

use super::{FunctionList, exactly, text};
use crate::display;
use crate::value::{EvalError, Record, Value};

pub(super) const TABLE: FunctionList = &[
    ("semver", |_, args| {
        let [given] = exactly(args)?;
        let given = text(given)?;
        let version = version(given)?;
        let record =
            Record::with_fields(&["Major", "Minor", "Patch", "Prerelease", "Metadata"]).printed_as(version.to_string());
        let Version { major, minor, patch, pre, build } = version;
        let number = |number| Value::Int(i64::try_from(number).unwrap_or(i64::MAX));
        let parts = [
            ("Major", number(major)),
            ("Minor", number(minor)),
            ("Patch", number(patch)),
            ("Prerelease", Value::text(pre.as_str())),
            ("Metadata", Value::text(build.as_str())),
            ("Original", Value::text(given)),
        ];
        Value::record(record, parts)
    }),
    ("semverCompare", |_, args| {
        let [wanted, given] = exactly(args)?;
        let wanted = text(wanted)?;
        let given = version(text(given)?)?;
        let met = wanted.split("||").map(|one| meets(&given, one, wanted)).collect::<Result<Vec<bool>, _>>()?;
        Ok(Value::Bool(met.contains(&true)))
    }),
];

/// The method `Compare` of a version: -1, 0 or 1.
pub(super) fn compare(own: &Value, args: &[Value]) -> Result<Value, EvalError> {
    let [other] = exactly(args)?;
    let order = version(&display::to_text(own))?.cmp_precedence(&version(&display::to_text(other))?);
    Ok(Value::Int(i64::from(order.is_gt()) - i64::from(order.is_lt())))
}

/// In Sprig, a bound such as `>=1.0.0-0` admits the prereleases of all versions; in the `semver` crate, only its own.
fn matches(range: &VersionReq, given: &Version) -> bool {
    let holds = |bound: &Comparator| {
        let limit = Version::new(bound.major, bound.minor.unwrap_or(0), bound.patch.unwrap_or(0));
        let order = given.cmp_precedence(&Version { pre: bound.pre.clone(), ..limit });
        match bound.op {
            _ if bound.pre.is_empty() => bound.matches(given),
            Op::Greater => order.is_gt(),
            Op::GreaterEq => order.is_ge(),
            Op::Less => order.is_lt(),
            Op::LessEq => order.is_le(),
            _ => bound.matches(given),
        }
    };
    range.matches(given) || (!range.comparators.is_empty() && range.comparators.iter().all(holds))
}

/// Parses a version. Missing numbers are zero: `v1.2` means `1.2.0`.
fn version(given: &str) -> Result<Version, EvalError> {
    let bare = given.trim().trim_start_matches('v');
    let numbers = bare.find(['-', '+']).unwrap_or(bare.len());
    let (numbers, rest) = bare.split_at(numbers);
    let missing = 2_usize.saturating_sub(numbers.matches('.').count());
    let whole = format!("{numbers}{}{rest}", ".0".repeat(missing));
    Version::parse(&whole).map_err(|error| EvalError(format!("{given:?} is not a version: {error}")))
}

/// Whether a version satisfies one alternative of a constraint. Its parts are separated by commas or spaces.
fn meets(given: &Version, one: &str, wanted: &str) -> Result<bool, EvalError> {
    let invalid = |why: &dyn std::fmt::Display| EvalError(format!("{wanted:?} is not a version constraint: {why}"));
    if let Some((from, to)) = one.split_once(" - ") {
        let range = VersionReq::parse(&format!(">={}, <={}", from.trim(), to.trim()));
        return range.map(|range| matches(&range, given)).map_err(|error| invalid(&error));
    }
    let mut parts: Vec<String> = Vec::new();
    for word in one.split([',', ' ']).filter(|word| !word.is_empty()) {
        match parts.last_mut().filter(|part| !part.contains(|c: char| c.is_ascii_alphanumeric() || c == '*')) {
            // The version of an operator that is followed by a space, as in `>= 2`.
            Some(operator) => operator.push_str(word),
            None => parts.push(word.to_owned()),
        }
    }
    // In Sprig, a bare version means exactly that version. For the `semver` crate, it means a compatible one.
    let exact =
        |part: &str| if part.starts_with(|c: char| c.is_ascii_digit()) { format!("={part}") } else { part.to_owned() };
    let (unwanted, parts): (Vec<_>, Vec<_>) = parts.iter().partition(|part| part.starts_with("!="));
    let joined: Vec<String> = parts.into_iter().map(|part| exact(part)).collect();
    let mut met = (joined.is_empty() && !unwanted.is_empty())
        || matches(&VersionReq::parse(&joined.join(", ")).map_err(|error| invalid(&error))?, given);
    for part in unwanted {
        let unwanted = VersionReq::parse(&part.replacen('!', "", 1)).map_err(|error| invalid(&error))?;
        met &= !unwanted.matches(given);
    }
    Ok(met)
}
