//! Google Cloud KMS.

use std::time::{SystemTime, UNIX_EPOCH};

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{RSA_PKCS1_SHA256, RsaKeyPair};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::{HeaderMap, HeaderValue};
use serde_json::{Value, json};

use crate::azure::bearer_token;
use crate::http_client::{Call, HttpClient, text};
use crate::{InvalidSettings, KmsSettings};

const SCOPE: &str = "https://www.googleapis.com/auth/cloudkms";

/// How long an assertion is valid, in seconds.
const ASSERTION_TTL: u64 = 300;

pub(crate) struct CloudKms {
    service: String,
    /// Path of the key below the service.
    path: String,
    account: ServiceAccount,
}

/// The credentials of a service account. Other kinds would be looked up from a metadata service.
struct ServiceAccount {
    email: String,
    key: RsaKeyPair,
    token_uri: String,
}

impl CloudKms {
    pub(crate) fn open(settings: &KmsSettings) -> Result<Self, InvalidSettings> {
        let credentials = settings.required("credentials")?;
        let [project, region, ring, key] = ["project", "region", "key_ring", "crypto_key"].map(|name| {
            let part = settings.required(name)?;
            let is_safe = part.chars().all(|c| c.is_ascii_alphanumeric() || "-_:.".contains(c)) && part != "..";
            if is_safe { Ok(part) } else { Err(InvalidSettings(format!("has the invalid `{name}` {part:?}"))) }
        });
        Ok(Self {
            service: "https://cloudkms.googleapis.com".into(),
            path: format!("projects/{}/locations/{}/keyRings/{}/cryptoKeys/{}", project?, region?, ring?, key?),
            account: ServiceAccount::read(&credentials)?,
        })
    }

    pub(crate) fn url(&self) -> &str {
        &self.service
    }

    pub(crate) fn key(&self) -> String {
        self.path.clone()
    }

    pub(crate) async fn encrypt(&self, client: &HttpClient, plain: &[u8]) -> Result<Vec<u8>, String> {
        let response = self.post(client, "encrypt", &json!({ "plaintext": STANDARD.encode(plain) })).await?;
        STANDARD.decode(text(&response, "/ciphertext")?).map_err(|error| error.to_string())
    }

    pub(crate) async fn decrypt(&self, client: &HttpClient, encrypted: &[u8]) -> Result<Vec<u8>, String> {
        let response = self.post(client, "decrypt", &json!({ "ciphertext": STANDARD.encode(encrypted) })).await?;
        STANDARD.decode(text(&response, "/plaintext")?).map_err(|error| error.to_string())
    }

    async fn post(&self, client: &HttpClient, action: &str, body: &Value) -> Result<Value, String> {
        let assertion = self.account.assertion()?;
        let form = form_urlencoded::Serializer::new(String::new())
            .append_pair("grant_type", "urn:ietf:params:oauth:grant-type:jwt-bearer")
            .append_pair("assertion", &assertion)
            .finish();
        let mut headers = HeaderMap::new();
        headers.insert(AUTHORIZATION, bearer_token(client, &self.account.token_uri, form).await?);
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        let url = format!("{}/v1/{}:{action}", self.service, self.path);
        client.post(Call { url: &url, headers, body: body.to_string().into_bytes() }).await
    }
}

impl ServiceAccount {
    /// Reads the JSON of a service account's key, or the file with it.
    fn read(credentials: &str) -> Result<Self, InvalidSettings> {
        let invalid = |what: &str| InvalidSettings(format!("has `credentials` {what}"));
        let content = if credentials.trim_start().starts_with('{') {
            credentials.to_owned()
        } else {
            let read = std::fs::read_to_string(credentials);
            read.map_err(|error| invalid(&format!("in the file {credentials:?}, which cannot be read: {error}")))?
        };
        let json: Value = serde_json::from_str(&content).map_err(|_| invalid("that are no JSON"))?;
        if text(&json, "/type").as_deref() != Ok("service_account") {
            return Err(invalid("that are not the key of a service account"));
        }
        let field = |path: &str| text(&json, path).map_err(|_| invalid(&format!("without {}", &path[1..])));
        let pem: String = field("/private_key")?.lines().filter(|line| !line.starts_with("-----")).collect();
        let key = STANDARD.decode(pem).ok().and_then(|der| RsaKeyPair::from_pkcs8(&der).ok());
        Ok(Self {
            email: field("/client_email")?,
            key: key.ok_or_else(|| invalid("with an unusable private_key"))?,
            token_uri: text(&json, "/token_uri").unwrap_or_else(|_| "https://oauth2.googleapis.com/token".into()),
        })
    }

    /// A signed JWT of the service account, which is exchanged for an access token.
    fn assertion(&self) -> Result<String, String> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).map_err(|error| error.to_string())?.as_secs();
        let claims = json!({
            "iss": self.email, "scope": SCOPE, "aud": self.token_uri, "iat": now, "exp": now + ASSERTION_TTL,
        });
        let encode = |part: &Value| URL_SAFE_NO_PAD.encode(part.to_string());
        let signed = format!("{}.{}", encode(&json!({ "alg": "RS256", "typ": "JWT" })), encode(&claims));
        let mut signature = vec![0; self.key.public_modulus_len()];
        let signing = self.key.sign(&RSA_PKCS1_SHA256, &SystemRandom::new(), signed.as_bytes(), &mut signature);
        signing.map_err(|_| "cannot sign the assertion of the service account")?;
        Ok(format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature)))
    }
}

#[cfg(test)]
mod tests {
    use aws_lc_rs::encoding::{AsDer as _, Pkcs8V1Der};
    use aws_lc_rs::rsa::{KeyPair, KeySize};
    use aws_lc_rs::signature::{KeyPair as _, RSA_PKCS1_2048_8192_SHA256, UnparsedPublicKey};

    use super::*;
    use crate::testing::{Fake, settings};
    use crate::{KmsKey, Provider, Service};

    fn credentials(token_uri: &str) -> String {
        let key = KeyPair::generate(KeySize::Rsa2048).unwrap();
        let der: Pkcs8V1Der<'_> = key.as_der().unwrap();
        let pem =
            format!("-----BEGIN PRIVATE KEY-----\n{}\n-----END PRIVATE KEY-----\n", STANDARD.encode(der.as_ref()));
        let json = json!({
            "type": "service_account", "client_email": "orch@p.example", "private_key": pem, "token_uri": token_uri,
        });
        json.to_string()
    }

    fn open(credentials: &str) -> Result<CloudKms, InvalidSettings> {
        let keys = [("project", "p"), ("region", "global"), ("key_ring", "r"), ("crypto_key", "k")];
        CloudKms::open(&settings(Provider::GcpCkms, &[&keys[..], &[("credentials", credentials)]].concat()))
    }

    #[tokio::test]
    async fn signs_in_with_the_service_account_and_encrypts() {
        let token = json!({ "access_token": "t0ken", "expires_in": 3599, "token_type": "Bearer" });
        let answers =
            [token.clone(), json!({ "name": "k/1", "ciphertext": "AQID" }), token, json!({ "plaintext": "c2VjcmV0" })];
        let fake = Fake::start(answers).await;
        let mut gcp = open(&credentials(&format!("{}/token", fake.url))).unwrap();
        gcp.service.clone_from(&fake.url);
        let public = gcp.account.key.public_key().as_ref().to_vec();
        let client = HttpClient::new(gcp.url()).unwrap();
        let key = KmsKey { id: gcp.key(), client, service: Service::Gcp(gcp) };
        assert_eq!(key.encrypt(b"secret").await.unwrap(), [1, 2, 3]);
        assert_eq!(&key.decrypt(&[1, 2, 3]).await.unwrap()[..], b"secret");
        let [login, encrypt, _, decrypt] = &fake.requests()[..] else { panic!("four requests") };
        let form: Vec<_> = form_urlencoded::parse(&login.body).collect();
        assert_eq!((login.path.as_str(), &*form[0].1), ("/token", "urn:ietf:params:oauth:grant-type:jwt-bearer"));
        let (signed, signature) = form[1].1.rsplit_once('.').unwrap();
        let signature = URL_SAFE_NO_PAD.decode(signature).unwrap();
        UnparsedPublicKey::new(&RSA_PKCS1_2048_8192_SHA256, public).verify(signed.as_bytes(), &signature).unwrap();
        let path = "/v1/projects/p/locations/global/keyRings/r/cryptoKeys/k";
        assert_eq!(
            (encrypt.path.clone(), encrypt.json()),
            (format!("{path}:encrypt"), json!({ "plaintext": "c2VjcmV0" }))
        );
        assert_eq!(
            (decrypt.path.clone(), decrypt.json()),
            (format!("{path}:decrypt"), json!({ "ciphertext": "AQID" }))
        );
    }

    #[test]
    fn credentials_that_would_be_looked_up_elsewhere_are_refused() {
        let error = open(r#"{"type": "external_account"}"#).err().unwrap().to_string();
        assert_eq!(error, "has `credentials` that are not the key of a service account");
    }
}
