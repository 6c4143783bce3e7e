//! Lays a later file over an earlier one, or a service over the one that it extends.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use crate::item::{Item, Merging, Value};
use crate::schema::{Form, Identity, Shape};

/// The result keeps the marks `!reset` and `!override` of `later`: they also apply to the files before `earlier`.
pub(super) fn merge(earlier: Item, later: Item, shape: Shape) -> Item {
    if later.merging != Merging::Combine {
        return later;
    }
    if earlier.merging == Merging::Remove {
        return Item { merging: Merging::Replace, ..later };
    }
    let [earlier_driver, later_driver] = [&earlier, &later].map(|item| item.get("driver").map(Item::text));
    let changes_driver = earlier_driver.zip(later_driver).is_some_and(|(earlier, later)| earlier != later);
    let value = match (earlier.value, later.value, shape) {
        (_, value, Shape::Command | Shape::HealthTest | Shape::Text | Shape::Record(Form::Ulimit, _)) => value,
        // The options of one log driver mean nothing to another.
        (_, value, Shape::Record(Form::Logging, _)) if changes_driver => value,
        (value, Value::Null, _) => value,
        (Value::Map(mut fields), Value::Map(further), _) => {
            for (name, later) in further {
                let merged = match fields.remove(&name) {
                    Some(earlier) => merge(earlier, later, shape.of_entry(&name).unwrap_or(Shape::Any)),
                    None => later,
                };
                fields.insert(name, merged);
            }
            Value::Map(fields)
        }
        (Value::List(mut items), Value::List(further), _) => {
            items.extend(further);
            Value::List(match shape {
                Shape::List(_, identity) => without_doubles(items, identity),
                Shape::Hosts => without_doubles(items, Identity::Text),
                _ => items,
            })
        }
        (_, value, _) => value,
    };
    // A service stays at the place that has declared it, and a scalar moves to the place of its value.
    let place = if matches!(value, Value::Map(_)) { earlier.place } else { later.place };
    Item { value, place, merging: earlier.merging }
}

/// Drops what `!reset` has removed, and forgets the marks.
pub(super) fn settle(item: &mut Item) {
    item.merging = Merging::Combine;
    match &mut item.value {
        Value::Map(fields) => {
            fields.retain(|_, field| field.merging != Merging::Remove);
            fields.values_mut().for_each(settle);
        }
        Value::List(items) => items.iter_mut().for_each(settle),
        Value::Null | Value::Bool(_) | Value::Int(_) | Value::Float(_) | Value::Text(_) => {}
    }
}

/// A later element takes the position of an earlier one with the same identity.
pub(super) fn without_doubles(items: Vec<Item>, identity: Identity) -> Vec<Item> {
    let mut positions = HashMap::new();
    let mut distinct = Vec::new();
    for item in items {
        match identify(&item, identity).map(|name| positions.entry(name)) {
            Some(Entry::Occupied(position)) => distinct[*position.get()] = item,
            Some(Entry::Vacant(position)) => {
                position.insert(distinct.len());
                distinct.push(item);
            }
            None => distinct.push(item),
        }
    }
    distinct
}

fn identify(item: &Item, identity: Identity) -> Option<String> {
    match identity {
        Identity::Never => None,
        Identity::Text => Some(item.text().to_owned()),
        Identity::Key(keys) => keys.iter().find_map(|key| item.get(key)).map(|name| name.text().to_owned()),
        Identity::Port => {
            let address = item.get("host_ip").map_or("0.0.0.0", Item::text);
            let target = item.get("target").and_then(Item::int)?;
            Some(format!("{address}:{}:{target}/{}", item.text_at("published"), item.text_at("protocol")))
        }
    }
}
