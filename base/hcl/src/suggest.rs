//! Suggestions for misspelt names.

/// A comparison costs the product of both lengths, and longer names are not typed by hand.
const MAX_NAME: usize = 64;
/// Each error in a document compares its name with the candidates.
const MAX_CANDIDATES: usize = 500;

/// The candidate most similar to `name`, if it differs by few enough typing errors.
pub(crate) fn nearest<'a>(name: &str, candidates: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    if name.len() > MAX_NAME {
        return None;
    }
    let allowed = (name.chars().count() / 3).clamp(1, 3);
    candidates
        .into_iter()
        .take(MAX_CANDIDATES)
        .filter(|candidate| *candidate != name && candidate.len().abs_diff(name.len()) <= allowed * 4)
        .map(|candidate| (strsim::osa_distance(name, candidate), candidate))
        .filter(|(distance, _)| *distance <= allowed)
        .min()
        .map(|(_, candidate)| candidate)
}

/// A help text with the most similar candidate, if any.
pub fn did_you_mean<'a>(name: &str, candidates: impl IntoIterator<Item = &'a str>) -> Option<String> {
    nearest(name, candidates).map(|candidate| format!("did you mean `{candidate}`?"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_similar_names_are_suggested() {
        let known = ["count", "constraint", "restart", "task"];
        assert_eq!(nearest("cuont", known), Some("count"));
        assert_eq!(nearest("constrait", known), Some("constraint"));
        assert_eq!(nearest("volume", known), None);
        let long = "a".repeat(MAX_NAME + 1);
        assert_eq!(nearest(&long, [&long[1..]]), None);
    }
}
