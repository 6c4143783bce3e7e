//! Middlewares that take the client's address from `X-Forwarded-For`.

use super::*;

/// The statuses of requests with these values of `X-Forwarded-For`, through a middleware with these options.
async fn statuses(trusted: &str, options: &[&str], forwarded: &[&str]) -> String {
    let config = Config { trusted_proxies: vec![trusted.parse().unwrap()], ..Config::default() };
    let mut proxy = TestProxy::with_config(config).await;
    let options: Vec<_> = options.iter().map(|option| format!("traefik.http.middlewares.m.{option}")).collect();
    let mut tags = vec![RULE, "traefik.http.routers.a.middlewares=m"];
    tags.extend(options.iter().map(String::as_str));
    proxy.serve(&[(1, instance(ECHO).await)], &tags);
    let mut statuses = Vec::new();
    for value in forwarded {
        statuses.push(status_of(&proxy, &format!("GET / HTTP/1.1\r\nX-Forwarded-For: {value}")).await);
    }
    statuses.join(" ")
}

const ALLOWED: &str = "ipallowlist.sourcerange=192.0.2.1, 127.0.0.1";

#[tokio::test]
async fn depth_counts_from_the_right_and_only_behind_a_trusted_proxy() {
    let options = [ALLOWED, "ipallowlist.ipstrategy.depth=2"];
    let forwarded = ["192.0.2.1, 10.0.0.1", "192.0.2.1", "192.0.2.1, 192.0.2.2, 10.0.0.1"];
    assert_eq!(statuses("127.0.0.0/8", &options, &forwarded).await, "200 403 403");
    assert_eq!(statuses("10.0.0.0/8", &options, &forwarded).await, "403 403 403");
}

#[tokio::test]
async fn excluded_addresses_are_skipped_and_no_others() {
    let options = [ALLOWED, "ipallowlist.ipstrategy.excludedips=10.0.0.0/8"];
    let forwarded = ["192.0.2.1, 10.0.0.2, 10.0.0.1", "10.0.0.1", "192.0.2.1, 192.0.2.2", "192.0.2.1, unknown"];
    assert_eq!(statuses("127.0.0.0/8", &options, &forwarded).await, "200 403 403 403");
    assert_eq!(statuses("10.0.0.0/8", &options, &forwarded[..1]).await, "403");
}

#[tokio::test]
async fn each_forwarded_address_has_its_own_rate_limit() {
    let options = ["ratelimit.average=1", "ratelimit.period=1h", "ratelimit.sourcecriterion.ipstrategy.depth=2"];
    let forwarded = ["192.0.2.1, 10.0.0.1", "192.0.2.2, 10.0.0.1", "192.0.2.1, 10.0.0.2"];
    assert_eq!(statuses("127.0.0.0/8", &options, &forwarded).await, "200 200 429");
    assert_eq!(statuses("10.0.0.0/8", &options, &forwarded).await, "200 429 429");
}
