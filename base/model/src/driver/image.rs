//! What an image is, by an engine's description of it. Docker's two stores and Podman describe the same image differently.

use serde_json::Value;
use sha2::{Digest as _, Sha256};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImageIdentity {
    /// The engine's name for it, in hexadecimal digits.
    pub id: String,
    /// The same for each build that has the same result, in hexadecimal digits.
    pub content: String,
    /// `REPOSITORY@DIGEST` for each registry that is known to have had it.
    pub published: Vec<String>,
    /// The same for those that may have had it: containerd's store gives each image a digest, also one that was only built.
    pub unproven: Vec<String>,
}

impl ImageIdentity {
    /// Reads the JSON of `docker image inspect`.
    pub fn of(image: &Value) -> Option<Self> {
        let id = image["Id"].as_str()?.trim_start_matches("sha256:");
        let digests = image["RepoDigests"].as_array().into_iter().flatten().filter_map(Value::as_str);
        // Podman keeps what it has built below `localhost/`.
        let digests: Vec<_> = digests.filter(|digest| !digest.starts_with("localhost/")).map(str::to_owned).collect();
        // In containerd's store, the ID is the digest of an index, whose attestation differs at each build.
        let is_index = image["Descriptor"].is_object() || digests.iter().any(|digest| digest.ends_with(id));
        let content = if is_index { content_hash(image) } else { id.to_owned() };
        let was_pulled = image["Identity"]["Pull"].as_array().is_some_and(|pulls| !pulls.is_empty());
        let (published, unproven) = digests.into_iter().partition(|digest| was_pulled || !digest.ends_with(id));
        Some(Self { id: id.to_owned(), content, published, unproven })
    }
}

fn content_hash(image: &Value) -> String {
    let mut config = image["Config"].as_object().cloned().unwrap_or_default();
    // Engines differ in which empty settings they print.
    config.retain(|_, value| !value.is_null() && *value != "" && *value != false);
    config.sort_keys();
    let content = serde_json::json!([image["RootFS"]["Layers"], config, image["Os"], image["Architecture"]]);
    Sha256::digest(content.to_string()).iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn built(id: &str, layer: &str) -> ImageIdentity {
        let digests = [format!("shop@sha256:{id}")];
        ImageIdentity::of(&json!({"Id": format!("sha256:{id}"), "RepoDigests": digests, "RootFS": {"Layers": [layer]}}))
            .unwrap()
    }

    #[test]
    fn in_the_store_of_containerd_a_build_is_known_by_its_content_and_its_digest_proves_nothing() {
        assert_eq!(built("1a", "one").content, built("2b", "one").content);
        assert_ne!(built("1a", "one").content, built("1a", "two").content);
        assert_eq!((built("1a", "one").published.len(), built("1a", "one").unproven.len()), (0, 1));
    }

    #[test]
    fn a_registry_has_had_an_image_that_was_pulled_or_has_another_digest_than_its_id() {
        for (image, published) in [
            (json!({"Id": "sha256:1a", "RepoDigests": ["redis@sha256:2b"]}), 1),
            (json!({"Id": "sha256:1a", "RepoDigests": ["redis@sha256:1a"], "Identity": {"Pull": [{}]}}), 1),
            (json!({"Id": "1a", "RepoDigests": ["localhost/shop@sha256:2b"]}), 0),
            (json!({"Id": "sha256:1a", "RepoDigests": []}), 0),
        ] {
            assert_eq!(ImageIdentity::of(&image).unwrap().published.len(), published, "{image}");
        }
        assert_eq!(ImageIdentity::of(&json!({"Id": "sha256:1a"})).unwrap().content, "1a", "the old store");
    }
}
