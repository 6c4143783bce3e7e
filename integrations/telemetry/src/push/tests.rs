use metrics::{Key, Level, Metadata, NoopRecorder, Unit};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::net::{TcpListener, UnixDatagram};

use super::recorder::MAX_SAMPLES;
use super::sink::{MAX_DATAGRAM, datagrams};
use super::*;
use crate::readings::Labels;

const METADATA: Metadata<'static> = Metadata::new("test", Level::INFO, None);
const SOON: Duration = Duration::from_secs(60);

fn pusher(sinks: &[(Protocol, &str)], rules: &[(&str, bool)]) -> (Pusher, PushRecorder) {
    let sinks = sinks.iter().cloned().map(|(protocol, address)| Sink { protocol, address: address.into() }).collect();
    let rules = rules.iter().map(|(prefix, is_allowed)| ((*prefix).to_owned(), *is_allowed)).collect();
    let filter = PrefixFilter { rules, allows_others: true };
    let settings = PushSettings { sinks, interval: Duration::from_millis(1), filter };
    Pusher::new(settings, Some("h".into()), Box::new(NoopRecorder))
}

fn readings(names: &[&'static str], job: &str) -> Readings {
    let mut readings = Readings::default();
    for name in names {
        readings.add(name, &Labels::new([("job", job)]), 1.0);
    }
    readings
}

#[test]
fn counters_and_timers_are_sent_once_and_gauges_at_each_interval() {
    let (pusher, recorder) =
        pusher(&[(Protocol::Statsd, ""), (Protocol::Datadog { tags: vec!["env:a".into()] }, "")], &[]);
    recorder.describe_histogram("took".into(), Some(Unit::Seconds), "".into());
    for _ in 0..2 {
        recorder.register_counter(&Key::from_parts("hits", &[("kind", "x")]), &METADATA).increment(2);
        recorder.register_gauge(&Key::from_name("open"), &METADATA).increment(1.0);
    }
    recorder.register_histogram(&Key::from_name("took"), &METADATA).record(0.25);
    let statsd = "hits.x.h:4.000000|c\nopen.h:2.000000|g\ntook.h:250.000000|ms\n";
    let datadog = "hits:4|c|#env:a,kind:x,host:h\nopen:2|g|#env:a,host:h\ntook:250|ms|#env:a,host:h\n";
    assert_eq!(pusher.take_lines(&Readings::default()), [statsd, datadog]);
    assert_eq!(pusher.take_lines(&Readings::default())[0], "open.h:2.000000|g\n");
}

#[test]
fn a_busy_timer_is_sampled() {
    let (pusher, recorder) = pusher(&[(Protocol::Statsd, "")], &[]);
    recorder.register_histogram(&Key::from_name("size"), &METADATA).record_many(3.0, 4 * MAX_SAMPLES);
    assert_eq!(pusher.take_lines(&Readings::default()), ["size.h:3.000000|ms|@0.250000\n".repeat(MAX_SAMPLES)]);
}

#[test]
fn the_name_of_a_job_cannot_forge_a_line_or_a_tag() {
    let (pusher, _) = pusher(&[(Protocol::Statsd, ""), (Protocol::Datadog { tags: Vec::new() }, "")], &[]);
    let lines = pusher.take_lines(&readings(&["a"], "x:9|c\nb,env:prod é"));
    assert_eq!(lines, ["a.x_9_c_b,env_prod_é.h:1.000000|g\n", "a:1|g|#job:x_9_c_b_env_prod_é,host:h\n"]);
}

#[test]
fn the_longest_prefix_decides_and_a_denial_wins() {
    let rules = [("a.b", true), ("a", false), ("c", false), ("c", true)];
    let (pusher, _) = pusher(&[(Protocol::Statsd, "")], &rules);
    let lines = pusher.take_lines(&readings(&["a.a", "a.b", "c", "d"], "j"));
    assert_eq!(lines, ["a.b.j.h:1.000000|g\nd.j.h:1.000000|g\n"]);
}

#[test]
fn datagrams_have_whole_lines() {
    let line = |length: usize| "x".repeat(length - 1) + "\n";
    let lines = [700, 700, 1, MAX_DATAGRAM + 1, 5].map(line).concat();
    assert_eq!(datagrams(&lines).map(str::len).collect::<Vec<_>>(), [MAX_DATAGRAM, 1, MAX_DATAGRAM + 1, 5]);
}

#[tokio::test]
async fn a_sink_that_does_not_read_holds_up_no_other() {
    let dir = tempfile::tempdir().unwrap();
    let [stuck, reading] = ["stuck", "reading"].map(|name| dir.path().join(name));
    let _stuck = UnixDatagram::bind(&stuck).unwrap();
    let socket = UnixDatagram::bind(&reading).unwrap();
    let [stuck, reading] = [stuck, reading].map(|path| format!("unix://{}", path.display()));
    let (pusher, _) = pusher(&[(Protocol::Statsd, &stuck), (Protocol::Statsd, &reading)], &[]);
    // The buffer of a socket takes a few hundred datagrams. If each further one waited for its timeout, this would take hours.
    let receive = async {
        let mut datagram = [0; MAX_DATAGRAM];
        for _ in 0..1000 {
            socket.recv(&mut datagram).await.unwrap();
        }
    };
    let job = "j".repeat(1000);
    tokio::select! {
        () = pusher.run(Box::new(move || readings(&["a", "b", "c", "d"], &job))) => unreachable!(),
        received = tokio::time::timeout(SOON, receive) => received.unwrap(),
    }
}

#[tokio::test]
async fn statsite_is_connected_again_after_it_has_closed_the_connection() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (pusher, _) = pusher(&[(Protocol::Statsite, &listener.local_addr().unwrap().to_string())], &[]);
    let receive = async {
        for _ in 0..2 {
            let line = BufReader::new(listener.accept().await.unwrap().0).lines().next_line().await.unwrap();
            assert_eq!(line.unwrap(), "a.j.h:1.000000|g");
        }
    };
    tokio::select! {
        () = pusher.run(Box::new(|| readings(&["a"], "j"))) => unreachable!(),
        received = tokio::time::timeout(SOON, receive) => received.unwrap(),
    }
}
