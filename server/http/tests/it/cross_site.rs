//! Requests that web pages of other sites have a browser send.

use axum::Router;
use http::Method;
use http_body_util::BodyExt as _;
use orch_http::{Body, over_loopback};
use tower::ServiceExt as _;

use super::{router, small_cluster, small_node, uuid};

/// Status, allowed origins and body of the answer to a request of a page of `origin`, which names `host`.
async fn ask(router: &Router, method: Method, uri: &str, host: &str, origin: &str) -> (u16, bool, String) {
    let request = http::Request::builder().method(method).uri(uri).header("host", host).header("origin", origin);
    let answer = router.clone().oneshot(request.body(Body::from("{}")).unwrap()).await.unwrap();
    let status = answer.status().as_u16();
    let is_open = answer.headers().contains_key("access-control-allow-origin");
    let body = answer.into_body().collect().await.unwrap().to_bytes();
    (status, is_open, String::from_utf8(body.to_vec()).unwrap())
}

#[tokio::test]
async fn pages_of_other_sites_cannot_register_jobs_on_servers_or_clients() {
    for router in [router(Some(small_cluster()), None), router(None, Some(small_node()))] {
        for origin in ["http://evil.example", "null"] {
            let (status, _, body) = ask(&router, Method::POST, "/v1/jobs", "127.0.0.1:4646", origin).await;
            assert!(status == 403 && body.contains("may not change anything"), "{status} {body}");
        }
        // Their own pages and allowed ones get as far as the job.
        for origin in ["http://127.0.0.1:4646", "https://ui.example.org"] {
            let (status, _, body) = ask(&router, Method::POST, "/v1/jobs", "127.0.0.1:4646", origin).await;
            assert_ne!(status, 403, "{body}");
        }
    }
}

#[tokio::test]
async fn requests_to_an_open_cluster_with_a_foreign_host_name_are_refused() {
    let router = router(Some(small_cluster()), Some(small_node()));
    let host = "evil.example:4646";
    let origin = "http://evil.example:4646";
    let files = format!("/v1/client/fs/ls/{}", uuid(1));
    for uri in ["/v1/jobs", &files] {
        for router in [&over_loopback(router.clone()), &router] {
            let (status, _, body) = ask(router, Method::GET, uri, host, origin).await;
            assert!(status == 403 && body.contains("\"evil.example\" to `http_allowed_hosts`"), "{status} {body}");
        }
    }
}

#[tokio::test]
async fn a_cross_site_link_does_not_trigger_garbage_collection() {
    let router = router(None, Some(small_node()));
    for (site, status) in [("cross-site", 403), ("none", 200)] {
        let request = http::Request::get("/v1/client/gc").header("sec-fetch-site", site).body(Body::empty()).unwrap();
        assert_eq!(router.clone().oneshot(request).await.unwrap().status(), status, "{site}");
    }
}
