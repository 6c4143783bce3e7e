//! Filtering and pagination of lists.

use std::cmp::Ordering;
use std::fmt::Display;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use orch_model::StateIndex;
use serde_json::Value;
use uuid::Uuid;

pub(crate) mod filter;
pub(crate) mod natural_order;

use self::filter::Filter;
use crate::error::Error;
use crate::protocol::params::Read;

/// One page of a list.
#[derive(Debug)]
pub(crate) struct Page<T> {
    pub(crate) items: Vec<T>,
    pub(crate) next_token: Option<String>,
}

impl<T> Page<T> {
    /// The whole list as one page.
    pub(crate) fn whole(items: Vec<T>) -> Self {
        Self { items, next_token: None }
    }
}

/// Sort key of a record. Its text is the `next_token` of a page that begins there.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Key {
    /// By a text.
    Text(String),
    /// By namespace, then ID. Not by their joined text: `prod-eu.web` comes before `prod.web`, but `prod-eu` after `prod`.
    Namespaced(String, String),
    /// By creation, then id.
    Created(u64, String),
}

impl Key {
    fn text(&self) -> String {
        match self {
            Self::Text(text) => text.clone(),
            Self::Namespaced(namespace, id) => format!("{namespace}.{id}"),
            Self::Created(index, id) => format!("{index}.{id}"),
        }
    }

    /// Compares with the key that `token` contains.
    fn compare(&self, token: &str) -> Ordering {
        match self {
            Self::Text(text) => text.as_str().cmp(token),
            Self::Namespaced(namespace, id) => {
                let from = token.split_once('.').unwrap_or((token, ""));
                (namespace.as_str(), id.as_str()).cmp(&from)
            }
            Self::Created(index, id) => {
                let (from_index, from_id) = split_token(token);
                index.cmp(&from_index).then_with(|| id.as_str().cmp(from_id))
            }
        }
    }
}

/// Sort order of allocations, evaluations and deployments.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Order {
    /// By creation index, then ID.
    Created,
    /// By ID.
    Id,
}

impl Order {
    /// The sort key of a record.
    pub(crate) fn key(self, created: StateIndex, id: impl Display) -> Key {
        match self {
            Self::Created => Key::Created(created.0, id.to_string()),
            Self::Id => Key::Text(id.to_string()),
        }
    }
}

/// Bounds, by creation index and ID, of the records from which [`page`] takes the requested page.
///
/// Starting at the token spares a page the cost of all pages before it.
pub(crate) fn created_range<Id>(read: &Read, id_of: impl Fn(Uuid) -> Id) -> impl RangeBounds<(StateIndex, Id)> {
    if read.next_token.is_empty() {
        return (Bound::Unbounded, Bound::Unbounded);
    }
    let (index, id) = split_token(&read.next_token);
    let id = Uuid::try_parse(id).ok();
    let bound = |default| Bound::Included((StateIndex(index), id_of(id.unwrap_or(default))));
    if read.reverse { (Bound::Unbounded, bound(Uuid::max())) } else { (bound(Uuid::nil()), Bound::Unbounded) }
}

/// The creation index and the ID in a token.
fn split_token(token: &str) -> (u64, &str) {
    let (index, id) = token.split_once('.').unwrap_or((token, ""));
    (index.parse().unwrap_or(0), id)
}

/// How to sort, filter and render records of type `T`.
pub(crate) struct Rows<'a, T, R> {
    /// The sort key of a record.
    pub(crate) key: &'a dyn Fn(&T) -> Key,
    /// The full object, on which filters are evaluated.
    pub(crate) full: &'a dyn Fn(&T) -> Result<Value, Error>,
    /// The fields of the full object, some of which are omitted when empty.
    pub(crate) fields: &'static [&'static str],
    /// The row.
    pub(crate) row: &'a dyn Fn(&T) -> R,
}

/// The requested page of `records`, which must be sorted by key.
///
/// Only records that match the filter count towards the page's size. Reads no further than the first record of the next page.
pub(crate) fn page<T, R>(
    read: &Read,
    records: impl IntoIterator<Item = T, IntoIter: DoubleEndedIterator>,
    rows: &Rows<'_, T, R>,
) -> Result<Page<R>, Error> {
    let filter = if read.filter.is_empty() { None } else { Some(Filter::parse(&read.filter)?) };
    let mut records = records.into_iter();
    let mut next = || if read.reverse { records.next_back() } else { records.next() };
    let before = if read.reverse { Ordering::Greater } else { Ordering::Less };
    let mut items = Vec::new();
    while let Some(record) = next() {
        if !read.next_token.is_empty() && (rows.key)(&record).compare(&read.next_token) == before {
            continue;
        }
        if let Some(filter) = &filter
            && !filter.matches(&(rows.full)(&record)?, rows.fields)?
        {
            continue;
        }
        if read.per_page > 0 && items.len() == read.per_page {
            return Ok(Page { items, next_token: Some((rows.key)(&record).text()) });
        }
        items.push((rows.row)(&record));
    }
    Ok(Page::whole(items))
}

/// Shared copies of `records`, in the order of `key`.
pub(crate) fn sorted<'a, T: 'a, K: Ord>(
    records: impl Iterator<Item = &'a Arc<T>>,
    key: impl Fn(&T) -> K,
) -> Vec<Arc<T>> {
    let mut records: Vec<_> = records.cloned().collect();
    records.sort_by_cached_key(|record| key(record));
    records
}

/// The JSON of `value`, for filters to look at.
pub(crate) fn to_value<T: serde::Serialize>(value: &T) -> Result<Value, Error> {
    serde_json::to_value(value).map_err(|error| Error::internal(format!("cannot render a record: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::params::{Params, Visible};

    fn pages(query: &str) -> (Vec<u64>, Option<String>) {
        let read = Read::from_params(&Params::parse(query).unwrap(), Visible::everything()).unwrap();
        let rows = Rows {
            key: &|number: &u64| Key::Created(*number, "x".into()),
            full: &|number| Ok(serde_json::json!({ "N": number, "Odd": number % 2 == 1 })),
            fields: &[],
            row: &|number| *number,
        };
        let page = page(&read, 1..=12, &rows).unwrap();
        (page.items, page.next_token)
    }

    #[test]
    fn a_page_starts_at_its_token_and_returns_the_next_one() {
        assert_eq!(pages("per_page=5"), (vec![1, 2, 3, 4, 5], Some("6.x".into())));
        assert_eq!(pages("per_page=5&next_token=6.x"), (vec![6, 7, 8, 9, 10], Some("11.x".into())));
        assert_eq!(pages("per_page=5&next_token=11.x"), (vec![11, 12], None));
        assert_eq!(pages("per_page=12").1, None);
        assert_eq!(pages("per_page=2&reverse=true"), (vec![12, 11], Some("10.x".into())));
        assert_eq!(pages("per_page=2&reverse=true&next_token=10.x").0, vec![10, 9]);
    }

    #[test]
    fn filtered_rows_do_not_count_towards_the_page_size() {
        assert_eq!(pages("per_page=2&filter=Odd+%3D%3D+true"), (vec![1, 3], Some("5.x".into())));
        assert_eq!(pages("filter=N+%3D%3D+7"), (vec![7], None));
    }
}
