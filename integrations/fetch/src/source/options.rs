//! Options of a source: its query parameters, overridden by the options of the request.

use std::collections::BTreeMap;

use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use reqwest::Url;

/// Query parameters by their decoded name. Each is kept as it was written: re-encoding would invalidate signed URLs.
pub(super) struct SourceOptions(Vec<(String, String)>);

impl SourceOptions {
    /// Removes the query from `url` and merges it with `overrides`, which win.
    pub(super) fn parse(url: &mut Url, overrides: &BTreeMap<String, String>) -> Self {
        let query = url.query().unwrap_or_default().to_owned();
        url.set_query(None);
        url.set_fragment(None);
        let mut pairs: Vec<(String, String)> = query
            .split('&')
            .filter(|part| !part.is_empty())
            .map(|part| (decoded(part.split('=').next().unwrap_or_default()), part.to_owned()))
            .filter(|(key, _)| !overrides.contains_key(key))
            .collect();
        pairs.extend(overrides.iter().map(|(key, value)| {
            let encoded = |text: &str| utf8_percent_encode(text, NON_ALPHANUMERIC).to_string();
            (key.clone(), format!("{}={}", encoded(key), encoded(value)))
        }));
        Self(pairs)
    }

    /// Removes an option and returns its first value.
    pub(super) fn take(&mut self, key: &str) -> Option<String> {
        let at = self.0.iter().position(|(name, _)| name == key)?;
        let (_, pair) = self.0.remove(at);
        self.0.retain(|(name, _)| name != key);
        Some(pair.split_once('=').map(|(_, value)| decoded(value)).unwrap_or_default())
    }

    /// Writes the remaining options back as the query: they are for the server.
    pub(super) fn write_to(self, url: &mut Url) {
        let pairs: Vec<String> = self.0.into_iter().map(|(_, pair)| pair).collect();
        url.set_query((!pairs.is_empty()).then(|| pairs.join("&")).as_deref());
    }
}

fn decoded(text: &str) -> String {
    percent_decode_str(&text.replace('+', " ")).decode_utf8_lossy().into_owned()
}
