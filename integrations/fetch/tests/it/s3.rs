//! S3 buckets of moto, a mock of the AWS services.

use std::fs;
use std::io::{BufRead, BufReader};
use std::net::TcpListener;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use orch_fetch::{Error, Mode, Request};
use orch_tests::tools;

use crate::mock_server::{MockResponse, MockServer};
use crate::test_alloc::{TestAlloc, as_file, files, options};

/// Starts a server with a versioned bucket; prints its port and the first version of `dir/a`.
const SERVE: &str = "
import boto3, threading
from moto.server import DomainDispatcherApplication, create_backend_app
from werkzeug.serving import make_server
server = make_server('127.0.0.1', 0, DomainDispatcherApplication(create_backend_app), threaded=True)
thread = threading.Thread(target=server.serve_forever)
thread.start()
s3 = boto3.client('s3', endpoint_url=f'http://127.0.0.1:{server.server_port}', region_name='us-east-1',
                  aws_access_key_id='id', aws_secret_access_key='secret')
s3.create_bucket(Bucket='bucket')
s3.put_bucket_versioning(Bucket='bucket', VersioningConfiguration={'Status': 'Enabled'})
first = s3.put_object(Bucket='bucket', Key='dir/a', Body=b'one')['VersionId']
for key, body in [('dir/a', b'two'), ('dir/deep/b c', b'c'), ('directory', b'another'), ('empty/', b'')]:
    s3.put_object(Bucket='bucket', Key=key, Body=body)
print(server.server_port, first, flush=True)
thread.join()
";

struct Moto {
    child: Child,
    address: String,
    first_version: String,
}

impl Moto {
    fn start() -> Self {
        let mut child = Command::new(tools::python())
            .args(["-c", SERVE])
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let mut line = String::new();
        BufReader::new(child.stdout.take().unwrap()).read_line(&mut line).unwrap();
        let (port, first) = line.trim().split_once(' ').expect("moto does not start");
        Self { child, address: format!("127.0.0.1:{port}"), first_version: first.to_owned() }
    }

    fn source(&self, path: &str) -> String {
        format!("s3::http://{}/{path}", self.address)
    }
}

impl Drop for Moto {
    fn drop(&mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }
}

fn keys() -> std::collections::BTreeMap<String, String> {
    options(&[("aws_access_key_id", "id"), ("aws_access_key_secret", "secret"), ("region", "eu-west-1")])
}

#[tokio::test]
async fn objects_versions_and_directories_of_a_bucket_are_fetched() {
    let alloc = TestAlloc::new();
    let moto = Moto::start();
    let read = |name: &str| fs::read_to_string(alloc.local(name)).unwrap();
    alloc.fetch(Request { options: keys(), ..alloc.request(moto.source("bucket/dir/a")) }).await.unwrap();
    assert_eq!(read("a"), "two");
    let version = Request {
        options: keys(),
        ..as_file(&alloc, moto.source(&format!("bucket/dir/a?version={}", moto.first_version)), "local/a")
    };
    alloc.fetch(version).await.unwrap();
    assert_eq!(read("a"), "one");

    for mode in [Mode::Any, Mode::Dir] {
        let to = Request {
            mode,
            options: keys(),
            destination: alloc.at("local/all"),
            ..alloc.request(moto.source("bucket/dir"))
        };
        alloc.fetch(to).await.unwrap();
        assert_eq!(files(&alloc.local("all")), ["a", "deep/b c"], "{mode:?}");
        assert_eq!((read("all/a"), read("all/deep/b c")), ("two".into(), "c".into()));
        fs::remove_dir_all(alloc.local("all")).unwrap();
    }
    fs::remove_file(alloc.local("a")).unwrap();

    for (source, mode, expected) in [
        ("bucket/missing", Mode::Any, "no object or directory \"missing\""),
        ("bucket/dir", Mode::File, "no object or directory \"dir\""),
        ("nobucket/x", Mode::Any, "NoSuchBucket: The specified bucket does not exist"),
    ] {
        let request =
            Request { mode, options: keys(), destination: alloc.at("local/x"), ..alloc.request(moto.source(source)) };
        let error = alloc.fetch_error(request).await;
        assert!(matches!(error, Error::Fetch { .. }), "{error}");
        assert!(error.to_string().contains(expected), "{error}");
    }
}

#[tokio::test]
async fn a_request_is_signed_with_the_profile_that_an_inherited_variable_names() {
    const VARIABLE: &str = "AWS_SHARED_CREDENTIALS_FILE";
    let mut alloc = TestAlloc::new();
    let server = MockServer::start(|_| MockResponse { status: 403, ..MockResponse::ok("") });
    let source = server.url("b/k").replace("http://", "s3::http://");
    let file = alloc.path("credentials");
    fs::write(&file, "[default]\naws_access_key_id = node\naws_secret_access_key = secret\n").unwrap();
    for inherited in [vec![], vec![VARIABLE.to_owned()]] {
        alloc.config.set_environment_variables.clone_from(&inherited);
        alloc.config.find_aws_profile(&[(VARIABLE.to_owned(), file.display().to_string())].into());
        alloc.fetch_error(alloc.request(&source)).await;
        let requests = server.requests();
        let is_signed =
            requests.last().unwrap().header("authorization").is_some_and(|header| header.contains("=node/"));
        assert_eq!(is_signed, !inherited.is_empty());
    }
}

#[tokio::test]
async fn errors_tell_wrong_from_missing_credentials() {
    let alloc = TestAlloc::new();
    let server = MockServer::start(|_| MockResponse {
        status: 403,
        ..MockResponse::ok("<Error><Code>AccessDenied</Code></Error>")
    });
    let source = server.url("b/k").replace("http://", "s3::http://");
    let error = alloc.fetch_error(Request { options: keys(), ..alloc.request(&source) }).await;
    assert!(matches!(error, Error::Fetch { .. }) && error.to_string().contains("403"), "{error}");
    assert!(!error.to_string().contains("no credentials are configured"), "{error}");
    assert!(server.requests()[0].header("authorization").unwrap().contains("Credential=id/"));

    let error = alloc.fetch_error(alloc.request(&source)).await;
    assert!(error.to_string().contains("no credentials are configured"), "{error}");
    assert_eq!(server.requests()[1].header("authorization"), None);
}

#[tokio::test]
async fn a_download_from_a_silent_bucket_times_out() {
    let mut alloc = TestAlloc::new();
    alloc.config.s3_timeout = Duration::from_millis(100);
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let source = format!("s3::http://{}/b/k", silent.local_addr().unwrap());
    let error = alloc.fetch_error(Request { options: keys(), ..alloc.request(source) }).await;
    assert!(matches!(error, Error::TooSlow { limit, .. } if limit == Duration::from_millis(100)), "{error}");
}
