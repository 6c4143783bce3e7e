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
/// Prometheus refuses more than 11,000 points.
const MAX_STEPS: u64 = 10_999;
/// The longest message of Prometheus that is repeated.
const MAX_MESSAGE: usize = 400;

/// The gap of an answer that calls itself partial.
const PARTIAL: &str = "the answer is partial";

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

/// The values of a series, oldest first.
#[derive(Debug, Clone, PartialEq)]
pub struct QueryResult {
    pub values: Vec<f64>,
    /// Why they may cover only a part of the data.
    pub gap: Option<String>,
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

    /// The values of the only series, from `start` to `end`; without `start`, that at `end`.
    pub async fn query(
        &self,
        query: &str,
        start: Option<Timestamp>,
        end: Timestamp,
    ) -> Result<QueryResult, QueryError> {
        let result = self.send(&[("query", query)], start, end).await?;
        if result.gap.is_none() {
            return Ok(result);
        }
        // Thanos reports a missing store as a warning, but Prometheus also warns of harmless things. A request that forbids
        // partial answers tells them apart. It comes second, because a partial answer can still justify more instances.
        let strict = [("query", query), ("partial_response", "false"), ("deny_partial_response", "1")];
        let whole = self.send(&strict, start, end).await;
        Ok(whole.map_or(result, |whole| QueryResult { gap: whole.gap.filter(|gap| gap == PARTIAL), ..whole }))
    }

    async fn send(
        &self,
        parameters: &[(&str, &str)],
        start: Option<Timestamp>,
        end: Timestamp,
    ) -> Result<QueryResult, QueryError> {
        let seconds = |time: Timestamp| format!("{}.{:03}", time.0 / 1_000_000_000, time.0 / 1_000_000 % 1000);
        let mut url = self.endpoint.url.clone();
        let route = if start.is_some() { "query_range" } else { "query" };
        url.set_path(&format!("{}/api/v1/{route}", self.endpoint.url.path().trim_end_matches('/')));
        let times = match start {
            Some(start) => {
                vec![("start", seconds(start)), ("end", seconds(end)), ("step", step(start, end).to_string())]
            }
            None => vec![("time", seconds(end))],
        };
        url.query_pairs_mut().extend_pairs(times).extend_pairs(parameters);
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

/// Seconds between two points: 1, unless the range is too long for that.
fn step(start: Timestamp, end: Timestamp) -> u64 {
    end.since(start).to_std().as_secs().div_ceil(MAX_STEPS).max(1)
}

#[derive(Deserialize)]
struct Response {
    data: Option<Data>,
    #[serde(default)]
    error: String,
    warnings: Option<Vec<String>>,
    /// Set by a cluster of VictoriaMetrics.
    #[serde(default, rename = "isPartial")]
    is_partial: bool,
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

fn values(status: u16, body: &[u8]) -> Result<QueryResult, QueryError> {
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
    let number = |text: &str| text.parse().ok().filter(|number: &f64| number.is_finite());
    // A ratio is NaN whenever there was no traffic, so only the newest point has to be a number.
    let (_, newest) = points.last().ok_or(QueryError::Empty)?;
    number(newest).ok_or_else(|| QueryError::NotANumber(newest.chars().take(MAX_MESSAGE).collect()))?;
    let values = points.iter().filter_map(|(_, text)| number(text)).collect();
    let warning =
        response.warnings.iter().flatten().next().map(|warning| format!("{PARTIAL}: {warning:.MAX_MESSAGE$}"));
    Ok(QueryResult { values, gap: response.is_partial.then(|| PARTIAL.to_owned()).or(warning) })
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
            .map(|result| result.values)
        };
        assert_eq!(result("matrix", r#"[{"metric":{},"values":[[1.5,"2"],[2.5,"3e1"]]}]"#), Ok(vec![2.0, 30.0]));
        assert_eq!(result("vector", r#"[{"metric":{},"value":[1,"7"]}]"#), Ok(vec![7.0]));
        assert_eq!(result("scalar", r#"[1,"7"]"#), Ok(vec![7.0]));
        assert_eq!(result("vector", "[]"), Err(QueryError::Empty));
        assert_eq!(result("vector", r#"[{"value":[1,"7"]},{"value":[1,"8"]}]"#), Err(QueryError::SeveralSeries(2)));
        assert_eq!(result("scalar", r#"[1,"+Inf"]"#), Err(QueryError::NotANumber("+Inf".into())));
        assert_eq!(result("matrix", r#"[{"values":[[1,"NaN"],[2,"3"]]}]"#), Ok(vec![3.0]));
        assert_eq!(result("matrix", r#"[{"values":[[1,"3"],[2,"NaN"]]}]"#), Err(QueryError::NotANumber("NaN".into())));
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
            assert!(received.iter().any(|received_line| received_line == line), "{line} {received:?}");
        }
    }

    #[test]
    fn a_long_window_has_longer_steps() {
        let steps =
            [0, 60, 3 * 3600, 4 * 3600].map(|seconds| step(Timestamp(1), Timestamp(1 + seconds * 1_000_000_000)));
        assert_eq!(steps, [1, 1, 1, 2]);
    }

    #[tokio::test]
    async fn a_warning_is_a_gap_only_if_a_whole_answer_is_refused() {
        use std::io::{BufRead as _, BufReader, Write as _};
        for (mark, refused_parameter, expected) in [
            (r#""warnings":["a hint"]"#, "none", None),
            (r#""warnings":["store 2"]"#, "&partial_response=false", Some("the answer is partial: store 2")),
            (r#""isPartial":true"#, "&deny_partial_response=1", Some(PARTIAL)),
            (r#""isPartial":true"#, "none", Some(PARTIAL)),
        ] {
            let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
            let address = format!("http://{}", listener.local_addr().unwrap());
            std::thread::spawn(move || {
                for mut stream in listener.incoming().map(Result::unwrap) {
                    let lines = BufReader::new(&stream).lines().map(Result::unwrap);
                    let head: String = lines.take_while(|line| !line.is_empty()).collect();
                    let data = r#""data":{"resultType":"scalar","result":[1,"7"]}"#;
                    let (status, field) =
                        if head.contains(refused_parameter) { (503, r#""error":"away""#) } else { (200, data) };
                    write!(stream, "HTTP/1.0 {status} \r\n\r\n{{{mark},{field}}}").unwrap();
                }
            });
            let prometheus = Prometheus::open([("address".into(), address)].into()).unwrap();
            let result = prometheus.query("q", None, Timestamp(1)).await.unwrap();
            assert_eq!((result.values, result.gap.as_deref()), (vec![7.0], expected));
        }
    }
}
