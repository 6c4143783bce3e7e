//! Queries to Prometheus, and to other programs with its HTTP API.

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

use std::collections::BTreeMap;
use std::time::Duration;

use http::{HeaderName, HeaderValue};
pub use orch_http_client::InvalidSettings;
use orch_http_client::{Endpoint, TlsSettings, cause};
use orch_model::Timestamp;
use orch_model::ids::Secret;
use serde::Deserialize;

const TIMEOUT: Duration = Duration::from_secs(10);
/// One series with the 11,000 points that Prometheus allows takes about 400 KB.
const MAX_RESPONSE_BYTES: usize = 4 << 20;
/// The longest message of Prometheus that is repeated.
const MAX_MESSAGE: usize = 400;

/// A query has no result that a policy could use.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum QueryError {
    #[error("cannot reach Prometheus: {0}")]
    Unreachable(String),
    #[error("Prometheus answers with status {status}: {message}")]
    Refused { status: u16, message: String },
    #[error("the query returns no data")]
    Empty,
    #[error("the query returns {0} series instead of one: combine them, as with sum() or avg()")]
    SeveralSeries(usize),
    #[error("the query returns more than {} MiB", MAX_RESPONSE_BYTES >> 20)]
    TooLarge,
    #[error("the query returns {0}, which is not a number")]
    NotANumber(String),
}

/// A client of one Prometheus.
pub struct Prometheus {
    endpoint: Endpoint,
    login: Option<(String, Secret<String>)>,
}

impl std::fmt::Debug for Prometheus {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Prometheus").field("host", &self.endpoint.url.host_str()).finish_non_exhaustive()
    }
}

impl Prometheus {
    /// Checks the `config` of an `apm` block, and reads the files that it names. Sends nothing.
    pub fn open(mut config: BTreeMap<String, String>) -> Result<Self, InvalidSettings> {
        let address = config.remove("address").ok_or_else(|| InvalidSettings("`address` is missing".to_owned()))?;
        let skip_verify = config.remove("skip_verify").map_or(Ok(false), |text| text.parse());
        let skip_verify = skip_verify.map_err(|_| InvalidSettings("`skip_verify` must be true or false".to_owned()))?;
        let tls =
            TlsSettings { ca_file: config.remove("ca_cert").map(Into::into), skip_verify, ..TlsSettings::default() };
        let password = Secret::new(config.remove("basic_auth_password").unwrap_or_default());
        let login = config.remove("basic_auth_user").map(|user| (user, password));
        let mut endpoint = orch_http_client::connect(&address, &tls, TIMEOUT)?;
        for (key, value) in config {
            let name = key.strip_prefix("header_").ok_or_else(|| InvalidSettings(format!("`{key}` is unknown")))?;
            let (Ok(name), Ok(value)) = (HeaderName::try_from(name), HeaderValue::try_from(value)) else {
                return Err(InvalidSettings(format!("`{key}` is not a valid header")));
            };
            endpoint.headers.insert(name, value);
        }
        Ok(Self { endpoint, login })
    }

    /// The values of the only series, one a second from `start` to `end`; without `start`, that at `end`.
    pub async fn query(&self, query: &str, start: Option<Timestamp>, end: Timestamp) -> Result<Vec<f64>, QueryError> {
        let seconds = |time: Timestamp| format!("{}.{:03}", time.0 / 1_000_000_000, time.0 / 1_000_000 % 1000);
        let mut url = self.endpoint.url.clone();
        let route = if start.is_some() { "query_range" } else { "query" };
        url.set_path(&format!("{}/api/v1/{route}", self.endpoint.url.path().trim_end_matches('/')));
        let times = match start {
            Some(start) => vec![("start", seconds(start)), ("end", seconds(end)), ("step", "1".to_owned())],
            None => vec![("time", seconds(end))],
        };
        url.query_pairs_mut().extend_pairs(times).append_pair("query", query);
        let mut request = self.endpoint.http.get(url).headers(self.endpoint.headers.clone());
        if let Some((user, password)) = &self.login {
            request = request.basic_auth(user, Some(password.reveal()));
        }
        let mut response = request.send().await.map_err(|error| QueryError::Unreachable(cause(&error)))?;
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(|error| QueryError::Unreachable(cause(&error)))? {
            body.extend(chunk);
            if body.len() > MAX_RESPONSE_BYTES {
                return Err(QueryError::TooLarge);
            }
        }
        values(response.status().as_u16(), &body)
    }
}

#[derive(Deserialize)]
struct Response {
    data: Option<Data>,
    #[serde(default)]
    error: String,
}

#[derive(Deserialize)]
#[serde(tag = "resultType", content = "result", rename_all = "lowercase")]
enum Data {
    Matrix(Vec<Series>),
    Vector(Vec<Series>),
    Scalar(Point),
}

#[derive(Deserialize)]
struct Series {
    #[serde(default)]
    values: Vec<Point>,
    value: Option<Point>,
}

/// A time and its value.
type Point = (serde::de::IgnoredAny, String);

fn values(status: u16, body: &[u8]) -> Result<Vec<f64>, QueryError> {
    let refused = |message: &str| QueryError::Refused { status, message: message.chars().take(MAX_MESSAGE).collect() };
    let response: Response =
        serde_json::from_slice(body).map_err(|_| refused("the body is not the result of a query"))?;
    let points = match response.data.ok_or_else(|| refused(&response.error))? {
        Data::Scalar(point) => vec![point],
        Data::Matrix(series) | Data::Vector(series) if series.len() > 1 => {
            return Err(QueryError::SeveralSeries(series.len()));
        }
        Data::Matrix(series) | Data::Vector(series) => {
            series.into_iter().flat_map(|series| series.values.into_iter().chain(series.value)).collect()
        }
    };
    if points.is_empty() {
        return Err(QueryError::Empty);
    }
    let number = |(_, text): Point| {
        let number = text.parse().ok().filter(|number: &f64| number.is_finite());
        number.ok_or_else(|| QueryError::NotANumber(text.chars().take(MAX_MESSAGE).collect()))
    };
    points.into_iter().map(number).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_series_of_numbers_is_a_result() {
        let result = |kind: &str, result: &str| {
            values(
                200,
                format!(r#"{{"status":"success","data":{{"resultType":"{kind}","result":{result}}}}}"#).as_bytes(),
            )
        };
        assert_eq!(result("matrix", r#"[{"metric":{},"values":[[1.5,"2"],[2.5,"3e1"]]}]"#), Ok(vec![2.0, 30.0]));
        assert_eq!(result("vector", r#"[{"metric":{},"value":[1,"7"]}]"#), Ok(vec![7.0]));
        assert_eq!(result("scalar", r#"[1,"7"]"#), Ok(vec![7.0]));
        assert_eq!(result("vector", "[]"), Err(QueryError::Empty));
        assert_eq!(result("vector", r#"[{"value":[1,"7"]},{"value":[1,"8"]}]"#), Err(QueryError::SeveralSeries(2)));
        assert_eq!(result("scalar", r#"[1,"+Inf"]"#), Err(QueryError::NotANumber("+Inf".into())));
        let refused = values(400, br#"{"status":"error","error":"parse error"}"#).unwrap_err();
        assert_eq!(refused.to_string(), "Prometheus answers with status 400: parse error");
    }

    #[test]
    fn settings_are_checked_and_secrets_are_not_shown() {
        let open = |key: &str| {
            Prometheus::open(
                [("address", "http://127.0.0.1:1"), (key, "s3cret")].map(|(k, v)| (k.into(), v.into())).into(),
            )
        };
        assert!(!format!("{:?}", open("header_X-Key").unwrap()).contains("s3cret"));
        assert_eq!(open("adress").unwrap_err().0, "`adress` is unknown");
    }

    #[tokio::test]
    async fn an_instant_query_has_the_path_login_and_headers_of_the_settings() {
        use std::io::{BufRead as _, BufReader};
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = format!("http://{}/prom/", listener.local_addr().unwrap());
        let received = std::thread::spawn(move || {
            let lines = BufReader::new(listener.accept().unwrap().0).lines().map(Result::unwrap);
            lines.take_while(|line| !line.is_empty()).collect::<Vec<_>>()
        });
        let config =
            [("address", &*address), ("basic_auth_user", "a"), ("basic_auth_password", "b"), ("header_X-Org", "7")];
        let prometheus = Prometheus::open(config.map(|(key, value)| (key.into(), value.into())).into()).unwrap();
        let result = prometheus.query("a&b", None, Timestamp(1_500_000_000)).await;
        assert!(matches!(result, Err(QueryError::Unreachable(_))), "{result:?}");
        let received = received.join().unwrap();
        for line in ["GET /prom/api/v1/query?time=1.500&query=a%26b HTTP/1.1", "authorization: Basic YTpi", "x-org: 7"]
        {
            assert!(received.iter().any(|it| it == line), "{line} {received:?}");
        }
    }
}
