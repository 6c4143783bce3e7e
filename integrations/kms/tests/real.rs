//! Keys of real services: OpenBao, and moto in place of AWS. `make test-kms` installs and runs them.

#![allow(clippy::unwrap_used, reason = "tests")]

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use orch_kms::{KmsKey, KmsSettings, Provider, Variables};
use serde_json::{Value, json};

/// A program that ends with the test.
struct Service {
    process: Child,
    url: String,
}

impl Drop for Service {
    fn drop(&mut self) {
        drop(self.process.kill());
        drop(self.process.wait());
    }
}

impl Service {
    /// Starts a program with a free port of 127.0.0.1, and waits until it answers.
    async fn start(command: impl FnOnce(u16) -> Command) -> Self {
        let port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
        let process = command(port).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
        let service = Self { process, url: format!("http://127.0.0.1:{port}") };
        let deadline = Instant::now() + Duration::from_secs(60);
        while client().get(&service.url).send().await.is_err() {
            assert!(Instant::now() < deadline, "the service does not answer");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        service
    }

    async fn post(&self, path: &str, headers: &[(&str, &str)], body: &Value) -> Value {
        let request = client().post(format!("{}{path}", self.url)).body(body.to_string());
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        let response = request.send().await.unwrap();
        assert!(response.status().is_success(), "{path}: {}", response.status());
        serde_json::from_str(&response.text().await.unwrap()).unwrap_or_default()
    }
}

fn client() -> reqwest::Client {
    reqwest::Client::builder().no_proxy().build().unwrap()
}

fn open(provider: Provider, keys: &[(&str, &str)]) -> KmsKey {
    let block: BTreeMap<_, _> = keys.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
    KmsKey::open(&KmsSettings::read(provider, &block, &Variables::new()).unwrap()).unwrap()
}

async fn encrypts(key: &KmsKey) {
    let plain = [7; 48];
    let encrypted = key.encrypt(&plain).await.unwrap();
    assert!(!encrypted.windows(8).any(|bytes| bytes == [7; 8]));
    assert_eq!(key.decrypt(&encrypted).await.unwrap()[..], plain);
    let mut altered = encrypted;
    let last = altered.len() - 6;
    altered[last] = if altered[last] == b'A' { b'B' } else { b'A' };
    key.decrypt(&altered).await.unwrap_err();
}

#[tokio::test]
async fn openbao_encrypts_and_renews_tokens() {
    let home = std::env::temp_dir();
    let bao = Service::start(|port| {
        let mut bao = Command::new("bao");
        let listen = format!("-dev-listen-address=127.0.0.1:{port}");
        bao.args(["server", "-dev", "-dev-no-store-token", "-dev-root-token-id=root", &listen]).env("HOME", home);
        bao
    })
    .await;
    let root = &[("x-vault-token", "root")];
    bao.post("/v1/sys/mounts/transit", root, &json!({ "type": "transit" })).await;
    bao.post("/v1/transit/keys/orch", root, &json!({})).await;
    let created = bao.post("/v1/auth/token/create", root, &json!({ "ttl": "10m" })).await;
    let keys = |token| [("address", bao.url.as_str()), ("token", token), ("key_name", "orch")];
    let of_root = open(Provider::Transit, &keys("root"));
    encrypts(&of_root).await;
    assert_eq!(of_root.renew_token().await.unwrap(), None);
    let limited = open(Provider::Transit, &keys(created["auth"]["client_token"].as_str().unwrap()));
    assert_eq!(limited.renew_token().await.unwrap(), Some(Duration::from_secs(300)));
    let error = open(Provider::Transit, &keys("wrong")).encrypt(b"x").await.unwrap_err().to_string();
    assert!(error.contains("permission denied"), "{error}");
}

#[tokio::test]
async fn moto_encrypts_as_aws_does() {
    let moto = Service::start(|port| {
        let mut moto = Command::new("moto_server");
        moto.args(["-H", "127.0.0.1", "-p", &port.to_string()]);
        moto
    })
    .await;
    // It finds the service in the signature, which it does not check.
    let signature =
        "AWS4-HMAC-SHA256 Credential=x/20300101/us-east-1/kms/aws4_request, SignedHeaders=host, Signature=0";
    let headers = [("x-amz-target", "TrentService.CreateKey"), ("authorization", signature)];
    let created = moto.post("/", &headers, &json!({})).await;
    let id = created["KeyMetadata"]["KeyId"].as_str().unwrap();
    let keys = |id| {
        let [region, access, secret] = [("region", "us-east-1"), ("access_key", "test"), ("secret_key", "test")];
        [region, access, secret, ("endpoint", moto.url.as_str()), ("kms_key_id", id)]
    };
    encrypts(&open(Provider::AwsKms, &keys(id))).await;
    let error = open(Provider::AwsKms, &keys("alias/none")).encrypt(b"x").await.unwrap_err().to_string();
    assert!(error.starts_with("awskms:alias/none: 127.0.0.1 answered with status 400: "), "{error}");
}
