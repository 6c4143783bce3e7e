//! Constraints on attributes that no node has.

use std::collections::BTreeSet;

use orch_model::node::NodeDescription;

/// Most letters in which a suggestion differs.
const MAX_TYPOS: usize = 2;

/// Says so if `constraint`, as text, names an attribute or a key of metadata that no node has.
pub(super) fn unknown_attribute<'n>(
    nodes: impl Iterator<Item = &'n NodeDescription>,
    constraint: &str,
) -> Option<String> {
    let (variable, _) = constraint.split_once("${")?.1.split_once('}')?;
    let (section, key) = variable.split_once('.').filter(|(section, _)| ["attr", "meta"].contains(section))?;
    let maps: Vec<_> = nodes.map(|node| if section == "attr" { &node.attributes } else { &node.meta }).collect();
    if maps.iter().any(|map| map.contains_key(key)) {
        return None;
    }
    let known: BTreeSet<&String> = maps.iter().flat_map(|map| map.keys()).collect();
    let similar = known.into_iter().filter(|known| known.len().abs_diff(key.len()) <= MAX_TYPOS);
    let nearest = similar.map(|known| (strsim::osa_distance(key, known), known)).min();
    Some(match nearest.filter(|(distance, _)| *distance <= MAX_TYPOS.min(key.len() / 3)) {
        Some((_, known)) => format!("no node has ${{{variable}}}: did you mean ${{{section}.{known}}}?"),
        None => format!("no node has ${{{variable}}}"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_attribute_that_no_node_has_is_named_with_a_similar_one() {
        let mut node = NodeDescription::default();
        node.attributes.insert("kernel.name".into(), "linux".into());
        let said = |constraint| unknown_attribute(std::iter::once(&node), constraint);
        assert_eq!(
            said("${attr.kernel.nmae} = linux").unwrap(),
            "no node has ${attr.kernel.nmae}: did you mean ${attr.kernel.name}?"
        );
        assert_eq!(said("${meta.kernel.name} = linux").unwrap(), "no node has ${meta.kernel.name}");
        assert_eq!(
            (said("${attr.kernel.name} = darwin"), said("${node.class} = a"), said("no cpu")),
            (None, None, None)
        );
    }
}
