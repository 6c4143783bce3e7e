//! Files that users write: specifications of jobs, volumes, namespaces and node pools.

use std::fs::File;
use std::io::{Read, Write as _};
use std::path::Path;

use anyhow::{Context as _, anyhow, bail};
use orch_hcl::{BodyReader, Source};
pub(crate) use orch_render::decode_hcl;
use serde::de::DeserializeOwned;

use crate::terminal;

/// Reads a file; `-` is standard input. It may begin with a byte order mark.
pub(crate) fn read(path: &Path) -> anyhow::Result<Source> {
    read_at_most(path, u64::MAX)
}

/// Like [`read`], but fails for a larger file.
pub(crate) fn read_at_most(path: &Path, mebibytes: u64) -> anyhow::Result<Source> {
    let (name, reader): (_, Box<dyn Read>) = if path == Path::new("-") {
        ("<stdin>".to_owned(), Box::new(std::io::stdin()))
    } else {
        let name = path.display().to_string();
        let file = File::open(path).with_context(|| format!("cannot read {name}"))?;
        (name, Box::new(file))
    };
    let mut reader = reader.take(mebibytes.saturating_mul(1 << 20).saturating_add(1));
    let mut bytes = Vec::new();
    reader.read_to_end(&mut bytes).with_context(|| format!("cannot read {name}"))?;
    if reader.limit() == 0 {
        bail!("{name} is larger than {mebibytes} MiB");
    }
    Source::from_bytes(name, &bytes).map_err(|diagnostic| anyhow!("{diagnostic}"))
}

/// Decodes a JSON document. Reports unknown keys, which may be misspelt.
pub(crate) fn decode_json<T: DeserializeOwned>(source: &Source) -> anyhow::Result<T> {
    let (decoded, unknown) = decode_json_with_unknown_keys(source)?;
    for key in unknown {
        terminal::err(format!("{}: ignoring the unknown key {key}", source.name()));
    }
    Ok(decoded)
}

fn decode_json_with_unknown_keys<T: DeserializeOwned>(source: &Source) -> anyhow::Result<(T, Vec<String>)> {
    let mut unknown = Vec::new();
    let mut reader = serde_json::Deserializer::from_str(source.text());
    let decoded = serde_ignored::deserialize(&mut reader, |path| unknown.push(path.to_string()));
    let decoded = decoded.and_then(|decoded| reader.end().map(|()| decoded));
    let decoded = decoded.with_context(|| format!("{} does not have the expected JSON", source.name()))?;
    Ok((decoded, unknown))
}

/// Writes an example to a file that must not exist yet.
pub(crate) fn write_example(path: &Path, text: &str) -> anyhow::Result<()> {
    let written = File::create_new(path).and_then(|mut file| file.write_all(text.as_bytes()));
    written.with_context(|| format!("cannot write {}", path.display()))
}

/// An example in HCL as the JSON that `-json` reads.
pub(crate) fn example_as_json<T: serde::Serialize>(
    text: &str,
    decode: impl FnOnce(&mut BodyReader<'_>) -> anyhow::Result<T>,
) -> anyhow::Result<String> {
    crate::output::to_json(&decode_hcl(Source::new("example.hcl", text), decode)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn misspelt_keys_are_found() {
        let source = Source::new("v.json", r#"{"path": "a", "Itms": {"k": "v"}}"#);
        let (variable, unknown) = decode_json_with_unknown_keys::<orch_api::Variable>(&source).unwrap();
        assert_eq!((variable.path.as_str(), &unknown[..]), ("a", &["Itms".to_owned()][..]));
    }

    #[test]
    fn json_may_begin_with_a_byte_order_mark_and_an_error_names_the_file() {
        let source = |bytes: &[u8]| Source::from_bytes("a.json", bytes).unwrap();
        let names: Vec<String> = decode_json(&source(b"\xef\xbb\xbf[\"gpu\"]")).unwrap();
        assert_eq!(names, ["gpu"]);
        let error = decode_json::<Vec<String>>(&source(b"{")).unwrap_err();
        assert!(error.to_string().contains("a.json"), "{error}");
    }

    #[test]
    fn keys_of_namespaces_pools_and_quotas_may_have_any_letter_case() {
        let source = Source::new("a.json", r#"{"name": "a", "capabilities": {"disabledTaskDrivers": ["raw_exec"]}}"#);
        let namespace: orch_api::Namespace = decode_json(&source).unwrap();
        assert_eq!(namespace.capabilities.unwrap().disabled_task_drivers, ["raw_exec"]);
        let source = Source::new("a.json", r#"{"name": "a"}"#);
        assert_eq!(decode_json::<orch_api::NodePool>(&source).unwrap().name.as_str(), "a");
        assert_eq!(decode_json::<orch_api::quota::QuotaSpec>(&source).unwrap().name.as_str(), "a");
    }
}
