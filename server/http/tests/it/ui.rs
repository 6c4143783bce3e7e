//! How the web UI is served. `tests/e2e/ui.rs` uses its pages in a browser.

use std::io::Write as _;

use flate2::Compression;
use flate2::write::GzEncoder;
use http::{Request, StatusCode};
use http_body_util::BodyExt as _;
use orch_http::{Body, UiFiles, UiSettings};
use tower::ServiceExt as _;

const PAGE: &str = r#"<meta content="{{settings}}"><script src="{{assets}}/app.js">"#;

fn compressed(text: &str) -> &'static [u8] {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(text.as_bytes()).unwrap();
    encoder.finish().unwrap().leak()
}

fn settings() -> UiSettings {
    let files = vec![("index.html", compressed(PAGE)), ("app.js", compressed("start()"))].leak();
    UiSettings { files: UiFiles { hash: "1a2b", files }, ..UiSettings::default() }
}

struct Served {
    status: StatusCode,
    headers: http::HeaderMap,
    body: Vec<u8>,
}

impl Served {
    fn text(&self) -> &str {
        str::from_utf8(&self.body).unwrap()
    }
}

/// Asks an agent that is no server, has none, and requires tokens.
async fn get(settings: &UiSettings, uri: &str, headers: &[(&str, &str)]) -> Served {
    let mut agent = super::agent(None, None, None);
    agent.info.ui = settings.clone();
    agent.info.acl.mode = orch_http::AccessMode::Secured;
    let request = headers.iter().fold(Request::get(uri), |request, (name, value)| request.header(*name, *value));
    let response = orch_http::router(agent).oneshot(request.body(Body::empty()).unwrap()).await.unwrap();
    let (parts, body) = response.into_parts();
    Served { status: parts.status, headers: parts.headers, body: body.collect().await.unwrap().to_bytes().to_vec() }
}

#[tokio::test]
async fn every_address_below_ui_is_the_page_and_the_root_leads_there() {
    let settings = settings();
    for uri in ["/ui/", "/ui/jobs/backup%2Fperiodic-1@default", "/ui/allocations/1/fs/app.js"] {
        let page = get(&settings, uri, &[]).await;
        assert!(page.text().ends_with(r#"src="/ui/assets/1a2b/app.js">"#), "{uri}: {}", page.text());
        assert_eq!(page.headers["cache-control"], "no-cache");
        let again = get(&settings, uri, &[("if-none-match", page.headers["etag"].to_str().unwrap())]).await;
        assert_eq!(again.status, StatusCode::NOT_MODIFIED);
    }
    for uri in ["/?ott=1", "/ui?ott=1"] {
        let moved = get(&settings, uri, &[]).await;
        assert_eq!(moved.status, StatusCode::TEMPORARY_REDIRECT);
        assert_eq!(moved.headers["location"], "/ui/?ott=1");
    }
}

#[tokio::test]
async fn files_are_served_under_the_hash_of_this_version_only() {
    let settings = settings();
    let plain = get(&settings, "/ui/assets/1a2b/app.js", &[]).await;
    assert_eq!(plain.text(), "start()");
    assert_eq!(plain.headers["content-type"], "text/javascript; charset=utf-8");
    assert_eq!(plain.headers["cache-control"], "public, max-age=31536000, immutable");
    let small = get(&settings, "/ui/assets/1a2b/app.js", &[("accept-encoding", "gzip")]).await;
    assert_eq!((&*small.body, small.headers["content-encoding"].as_bytes()), (compressed("start()"), &b"gzip"[..]));
    for uri in ["/ui/assets/ffff/app.js", "/ui/assets/1a2b/other.js", "/ui/assets/1a2b/index.html"] {
        assert_eq!(get(&settings, uri, &[]).await.status, StatusCode::NOT_FOUND, "{uri}");
    }
}

#[tokio::test]
async fn a_proxy_can_name_a_plain_path_unless_the_configuration_does() {
    let configured = UiSettings { base_path: "/set".into(), ..settings() };
    for (settings, prefix, base) in [
        (&settings(), "/orch/", "/orch"),
        (&settings(), "//other.example", "/other.example"),
        (&settings(), "/a\"><script>", ""),
        (&settings(), "/\\other.example", ""),
        (&settings(), "/a/../b", ""),
        (&configured, "/orch", "/set"),
    ] {
        let headers = [("x-forwarded-prefix", prefix)];
        assert_eq!(get(settings, "/", &headers).await.headers["location"], format!("{base}/ui/"));
        let page = get(settings, "/ui/", &headers).await;
        assert!(page.text().contains(&format!("src=\"{base}/ui/assets/")), "{}", page.text());
    }
}

#[tokio::test]
async fn a_label_stays_text() {
    let mut settings = settings();
    settings.label.text = "\"><b>&{{assets}}".into();
    let page = get(&settings, "/ui/", &[]).await;
    assert!(page.text().contains(r"\&quot;>&lt;b>&amp;{{assets}}"), "{}", page.text());
}

#[tokio::test]
async fn configured_sources_replace_those_of_one_directive() {
    let mut settings = settings();
    settings.policy.insert("frame-ancestors", vec!["'self'".into(), "https://a.example".into()]);
    let page = get(&settings, "/ui/", &[]).await;
    let policy = page.headers["content-security-policy"].to_str().unwrap();
    assert!(policy.starts_with("default-src 'none'; script-src 'self'; style-src 'self'; "), "{policy}");
    assert!(policy.contains("; frame-ancestors 'self' https://a.example; require-trusted-types-for"), "{policy}");
}

#[tokio::test]
async fn an_agent_without_pages_says_why() {
    let disabled = UiSettings { is_disabled: true, ..settings() };
    for (settings, why) in [(disabled, "switched off"), (UiSettings::default(), "built without web UI")] {
        for uri in ["/ui/jobs", "/ui/assets/1a2b/app.js"] {
            assert!(get(&settings, uri, &[]).await.text().contains(why), "{uri}");
        }
    }
}

#[tokio::test]
async fn a_checkout_replaces_own_files_and_gives_no_others() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::create_dir(dir.path().join("web")).unwrap();
    std::fs::write(dir.path().join("web/app.js"), "edited()").unwrap();
    std::fs::write(dir.path().join("secret"), "").unwrap();
    let settings = UiSettings { checkout: Some(dir.path().join("web")), ..settings() };
    assert_eq!(get(&settings, "/ui/assets/1a2b/app.js", &[]).await.text(), "edited()");
    assert_eq!(get(&settings, "/ui/assets/1a2b/%2e%2e/secret", &[]).await.status, StatusCode::NOT_FOUND);
}
