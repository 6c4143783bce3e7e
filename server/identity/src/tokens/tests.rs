use orch_model::job::WorkloadIdentity;
use orch_model::keyring::Sealed;
use orch_model::{Nanos, RootKeyId, StateIndex, Timestamp, testing};
use serde_json::json;
use uuid::Uuid;

use super::*;
use crate::{KeyPair, claims_of, key_set};

/// A key with the signer that belongs to it.
fn signing_key(algorithm: SigningAlgorithm) -> (Arc<SigningKey>, Signer) {
    let pair = KeyPair::generate(algorithm).unwrap();
    let key = SigningKey {
        id: SigningKeyId::from_uuid(Uuid::new_v4()),
        algorithm,
        public: pair.public.into(),
        private: Sealed { key_id: RootKeyId::default(), bytes: [].into() },
        created: Timestamp(0),
        create_index: StateIndex(1),
    };
    let signer = Signer::new(&key, &pair.private).unwrap();
    (Arc::new(key), signer)
}

fn now() -> Timestamp {
    let since = std::time::SystemTime::UNIX_EPOCH.elapsed().unwrap();
    Timestamp(i64::try_from(since.as_nanos()).unwrap())
}

/// The claims of a task of job `web` for `audience`, issued at `at`.
fn claims(audience: &[&str], ttl: i64, at: Timestamp) -> Claims {
    let mut job = testing::job("web", 1);
    job.parent_id = "parent".into();
    let alloc = testing::alloc(1, &Arc::new(job));
    let identity = WorkloadIdentity {
        name: "default".into(),
        audience: audience.iter().map(|&name| name.to_owned()).collect(),
        ttl: Nanos::from_secs(ttl),
        ..WorkloadIdentity::default()
    };
    claims_of(
        &alloc,
        crate::Holder::Task(&alloc.job.task_groups[0].tasks[0].name),
        &identity,
        "global",
        Some("https://orch"),
        at,
    )
}

#[test]
fn a_signed_token_is_verified_with_the_public_half() {
    for algorithm in [SigningAlgorithm::EdDsa, SigningAlgorithm::Rs256] {
        let (key, signer) = signing_key(algorithm);
        let claims = claims(&[API_AUDIENCE], 0, now());
        let token = signer.sign(&claims).unwrap();
        assert!(looks_like_token(&token));
        assert_eq!(verify(&token, |id| (*id == key.id).then(|| key.clone())), Ok(claims));
    }
}

#[test]
fn claims_have_the_names_that_others_expect() {
    let claims = claims(&["vault.io"], 60, Timestamp(1_900_000_000_000_000_000));
    let mut shown = serde_json::to_value(&claims).unwrap();
    shown.as_object_mut().unwrap().remove("jti");
    let expected = json!({
        "aud": "vault.io",
        "exp": 1_900_000_060,
        "iat": 1_900_000_000,
        "iss": "https://orch",
        "nbf": 1_900_000_000,
        "sub": "global:default:parent:web:app:default",
        "nomad_namespace": "default",
        "nomad_job_id": "parent",
        "nomad_allocation_id": claims.workload.alloc_id,
        "nomad_task": "app",
    });
    assert_eq!(shown, expected);
}

#[test]
fn foreign_expired_and_altered_tokens_are_refused_with_the_reason() {
    let (key, signer) = signing_key(SigningAlgorithm::EdDsa);
    let known = |_: &SigningKeyId| Some(key.clone());
    let expired = signer.sign(&claims(&[API_AUDIENCE], 60, Timestamp(0))).unwrap();
    assert_eq!(verify(&expired, known), Err(InvalidToken::Expired));
    let outward = signer.sign(&claims(&["vault.io"], 60, now())).unwrap();
    assert_eq!(verify(&outward, known), Err(InvalidToken::OtherAudience));
    let token = signer.sign(&claims(&[API_AUDIENCE], 60, now())).unwrap();
    assert_eq!(verify(&token, |_| None), Err(InvalidToken::Foreign), "the key was removed");
    let (_, other) = signing_key(SigningAlgorithm::EdDsa);
    let forged = Signer { header: signer.header.clone(), key: other.key };
    let forged = forged.sign(&claims(&[API_AUDIENCE], 60, now())).unwrap();
    assert_eq!(verify(&forged, known), Err(InvalidToken::Foreign), "signed with another key");
    assert_eq!(verify("a.b.c", known), Err(InvalidToken::Foreign));
}

#[test]
fn a_token_cannot_choose_the_algorithm() {
    let (key, _) = signing_key(SigningAlgorithm::Rs256);
    // The public key is no secret: it must not work as that of a message authentication code.
    let header = Header { kid: Some(key.id.to_string()), ..Header::new(jsonwebtoken::Algorithm::HS256) };
    let secret = EncodingKey::from_secret(&key.public).unwrap();
    let token = jsonwebtoken::encode(&header, &claims(&[API_AUDIENCE], 0, now()), &secret).unwrap();
    assert_eq!(verify(&token, |_| Some(key.clone())), Err(InvalidToken::Foreign));
}

#[test]
fn the_key_set_has_the_public_halves_only() {
    let (ed, _) = signing_key(SigningAlgorithm::EdDsa);
    let (rsa, _) = signing_key(SigningAlgorithm::Rs256);
    let set = key_set([&*ed, &*rsa]).unwrap();
    let names = |at: usize| set["keys"][at].as_object().unwrap().keys().map(String::as_str).collect::<Vec<_>>();
    assert_eq!(names(0), ["alg", "crv", "kid", "kty", "use", "x"]);
    assert_eq!(names(1), ["alg", "e", "kid", "kty", "n", "use"]);
    assert_eq!((&set["keys"][1]["alg"], &set["keys"][1]["use"]), (&json!("RS256"), &json!("sig")));
}
