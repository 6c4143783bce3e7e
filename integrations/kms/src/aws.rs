//! AWS KMS.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue, Method, Request};
use object_store::aws::{AwsAuthorizer, AwsCredential};
use object_store::client::HttpRequestBody;
use serde_json::{Value, json};

use crate::http_client::{Call, HttpClient, text};
use crate::{InvalidSettings, KmsSettings};

pub(crate) struct AwsKms {
    url: String,
    region: String,
    key_id: String,
    credential: AwsCredential,
}

impl AwsKms {
    /// Takes the credentials of `settings` only. The instance metadata service is never asked.
    pub(crate) fn open(settings: &KmsSettings) -> Result<Self, InvalidSettings> {
        let region = settings.required("region")?;
        let is_plain = region.chars().all(|c| c.is_ascii_alphanumeric() || c == '-');
        if !is_plain {
            return Err(InvalidSettings(format!("has the invalid `region` {region:?}")));
        }
        let suffix = if region.starts_with("cn-") { "amazonaws.com.cn" } else { "amazonaws.com" };
        let url = settings.get("endpoint").map_or_else(|| format!("https://kms.{region}.{suffix}/"), str::to_owned);
        let credential = AwsCredential {
            key_id: settings.required("access_key")?,
            secret_key: settings.required("secret_key")?,
            token: settings.get("session_token").map(str::to_owned),
        };
        Ok(Self { url, region, key_id: settings.required("kms_key_id")?, credential })
    }

    pub(crate) fn url(&self) -> &str {
        &self.url
    }

    pub(crate) fn key(&self) -> String {
        self.key_id.clone()
    }

    pub(crate) async fn encrypt(&self, client: &HttpClient, plain: &[u8]) -> Result<Vec<u8>, String> {
        let body = json!({ "KeyId": self.key_id, "Plaintext": STANDARD.encode(plain) });
        let response = self.post(client, "TrentService.Encrypt", &body).await?;
        STANDARD.decode(text(&response, "/CiphertextBlob")?).map_err(|error| error.to_string())
    }

    pub(crate) async fn decrypt(&self, client: &HttpClient, encrypted: &[u8]) -> Result<Vec<u8>, String> {
        // The ciphertext names its key. `KeyId` may be an alias that has moved to another key since, which AWS refuses.
        let body = json!({ "CiphertextBlob": STANDARD.encode(encrypted) });
        let response = self.post(client, "TrentService.Decrypt", &body).await?;
        STANDARD.decode(text(&response, "/Plaintext")?).map_err(|error| error.to_string())
    }

    async fn post(&self, client: &HttpClient, target: &'static str, body: &Value) -> Result<Value, String> {
        let body = body.to_string();
        let headers = self.signed(target, &body)?;
        client.post(Call { url: &self.url, headers, body: body.into_bytes() }).await
    }

    /// The headers of a request, signed with version 4 of AWS's signatures.
    fn signed(&self, target: &'static str, body: &str) -> Result<HeaderMap, String> {
        let mut request = Request::new(HttpRequestBody::from(body.to_owned()));
        *request.method_mut() = Method::POST;
        *request.uri_mut() = self.url.parse().map_err(|_| format!("{:?} is no address", self.url))?;
        request.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/x-amz-json-1.1"));
        request.headers_mut().insert("x-amz-target", HeaderValue::from_static(target));
        let authorizer = AwsAuthorizer::new(&self.credential, "kms", &self.region);
        authorizer.try_authorize(&mut request, None).map_err(|error| error.to_string())?;
        Ok(std::mem::take(request.headers_mut()))
    }
}

#[cfg(test)]
mod tests {
    use aws_lc_rs::{digest, hmac};

    use super::*;
    use crate::testing::{Fake, Received, open};
    use crate::{Provider, Variables};

    const KEYS: [(&str, &str); 4] =
        [("region", "eu-central-1"), ("access_key", "AKID"), ("secret_key", "s3cret"), ("kms_key_id", "alias/orch")];

    #[tokio::test]
    async fn encrypts_and_decrypts_as_aws_does() {
        let fake = Fake::start([
            json!({ "CiphertextBlob": "AQID", "KeyId": "arn:aws:kms:eu-central-1:1:key/x" }),
            json!({ "Plaintext": "c2VjcmV0", "KeyId": "arn:aws:kms:eu-central-1:1:key/x" }),
        ])
        .await;
        let key = open(Provider::AwsKms, &[&KEYS[..], &[("endpoint", &fake.url)]].concat());
        assert_eq!(key.id(), "awskms:alias/orch");
        assert_eq!(key.encrypt(b"secret").await.unwrap(), [1, 2, 3]);
        assert_eq!(&key.decrypt(&[1, 2, 3]).await.unwrap()[..], b"secret");
        let [encrypt, decrypt] = &fake.requests()[..] else { panic!("two requests") };
        assert_eq!(encrypt.header("x-amz-target"), "TrentService.Encrypt");
        assert_eq!(encrypt.json(), json!({ "KeyId": "alias/orch", "Plaintext": "c2VjcmV0" }));
        let signature = encrypt.header("authorization");
        assert!(signature.starts_with("AWS4-HMAC-SHA256 Credential=AKID/"), "{signature}");
        assert!(signature.contains("/eu-central-1/kms/aws4_request") && !signature.contains("s3cret"), "{signature}");
        assert_eq!(decrypt.json(), json!({ "CiphertextBlob": "AQID" }), "the alias may have moved");
    }

    #[test]
    fn missing_credentials_are_an_error_and_not_searched_for() {
        for missing in ["access_key", "secret_key"] {
            let keys: Vec<_> = KEYS.into_iter().filter(|(key, _)| *key != missing).collect();
            let keys = keys.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
            let error = KmsSettings::read(Provider::AwsKms, &keys, &Variables::new()).unwrap_err().to_string();
            assert!(error.starts_with(&format!("needs `{missing}`, or the environment variable AWS_")), "{error}");
        }
    }

    #[tokio::test]
    async fn a_session_token_is_sent() {
        let fake = Fake::start([json!({ "CiphertextBlob": "AQID" })]).await;
        let key = open(Provider::AwsKms, &[&KEYS[..], &[("endpoint", &fake.url), ("session_token", "t0ken")]].concat());
        key.encrypt(b"secret").await.unwrap();
        assert_eq!(fake.requests()[0].header("x-amz-security-token"), "t0ken");
    }

    /// Verifies a signature of version 4, as AWS does.
    fn is_signed_with(request: &Received, secret_key: &str) -> bool {
        let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().concat();
        let hash = |bytes: &[u8]| hex(digest::digest(&digest::SHA256, bytes).as_ref());
        let sign = |key: Vec<u8>, text: &str| {
            hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), text.as_bytes()).as_ref().to_vec()
        };
        let field = |name: &str| {
            request.header("authorization").split([' ', ',']).find_map(|part| part.strip_prefix(name)).unwrap()
        };
        let scope = field("Credential=AKID/");
        let names = field("SignedHeaders=");
        let headers: Vec<_> = names.split(';').map(|name| format!("{name}:{}\n", request.header(name))).collect();
        let canonical = format!("POST\n{}\n\n{}\n{names}\n{}", request.path, headers.concat(), hash(&request.body));
        let text =
            format!("AWS4-HMAC-SHA256\n{}\n{scope}\n{}", request.header("x-amz-date"), hash(canonical.as_bytes()));
        let key = scope.split('/').fold(format!("AWS4{secret_key}").into_bytes(), sign);
        hex(&sign(key, &text)) == field("Signature=")
    }

    #[tokio::test]
    async fn requests_are_signed_with_the_secret_key() {
        let fake = Fake::start([json!({ "CiphertextBlob": "AQID" })]).await;
        open(Provider::AwsKms, &[&KEYS[..], &[("endpoint", &fake.url)]].concat()).encrypt(b"secret").await.unwrap();
        assert_eq!(["s3cret", "other"].map(|key| is_signed_with(&fake.requests()[0], key)), [true, false]);
    }
}
