use std::fs;

use orch_model::allocation::EventCode;
use orch_model::service::{ServiceRegistration, ServiceStub};
use parking_lot::Mutex;

use super::*;
use crate::data::{Lookup, ServiceScope, Variable, VariablePath};
use crate::template::Source;

/// A data source whose variables the test sets.
struct FakeData {
    values: Mutex<BTreeMap<String, String>>,
    count: watch::Sender<u64>,
}

impl FakeData {
    fn set(&self, path: &str, value: &str) {
        self.values.lock().insert(path.into(), value.into());
        self.count.send_modify(|count| *count += 1);
    }
}

impl DataSource for FakeData {
    fn read_error(&self) -> Option<String> {
        let found = self.variable(&VariablePath::parse("error"));
        matches!(found, Lookup::Found(_)).then(|| "the answer is too large".to_owned())
    }

    fn env(&self, name: &str) -> Option<String> {
        (name == "NAME").then(|| "web".to_owned())
    }

    fn service(&self, _: &str, _: ServiceScope) -> Lookup<Vec<ServiceRegistration>> {
        Lookup::Missing
    }

    fn services(&self, _: ServiceScope) -> Lookup<Vec<ServiceStub>> {
        Lookup::Missing
    }

    fn variable(&self, path: &VariablePath) -> Lookup<Variable> {
        let Some(value) = self.values.lock().get(&path.path).cloned() else { return Lookup::Missing };
        Lookup::Found(Variable {
            path: path.clone(),
            items: BTreeMap::from([("v".into(), value)]),
            ..Variable::default()
        })
    }

    fn variable_exists(&self, _: &VariablePath) -> Lookup<bool> {
        Lookup::Missing
    }

    fn variables(&self, _: &VariablePath) -> Lookup<Vec<Variable>> {
        Lookup::Missing
    }

    fn vault(&self, _: &crate::data::VaultRequest) -> Lookup<serde_json::Value> {
        Lookup::Missing
    }

    fn changes(&self) -> Option<watch::Receiver<u64>> {
        Some(self.count.subscribe())
    }
}

struct TestTask {
    dir: tempfile::TempDir,
    data: Arc<FakeData>,
    config: Config,
}

/// A running manager.
struct RunningManager {
    updates: mpsc::Receiver<Update>,
    shutdown: CancellationToken,
    task: tokio::task::JoinHandle<()>,
}

impl TestTask {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir_all(dir.path().join("web/local")).unwrap();
        fs::create_dir_all(dir.path().join("alloc")).unwrap();
        let config = Config::new(Sandbox::new(dir.path().join("web"), dir.path().join("alloc")));
        let data = Arc::new(FakeData { values: Mutex::default(), count: watch::Sender::new(0) });
        Self { dir, data, config }
    }

    fn start(&self, templates: Vec<Template>) -> RunningManager {
        let (manager, updates) = Manager::new(templates, self.data.clone(), self.config.clone());
        let shutdown = CancellationToken::new();
        let task = tokio::spawn(manager.run(shutdown.clone()));
        RunningManager { updates, shutdown, task }
    }

    fn write(&self, path: &str, content: &str) {
        fs::write(self.dir.path().join("web").join(path), content).unwrap();
    }

    fn read(&self, path: &str) -> String {
        fs::read_to_string(self.dir.path().join("web").join(path)).unwrap()
    }
}

impl RunningManager {
    async fn next(&mut self) -> Update {
        self.updates.recv().await.expect("the manager is running")
    }

    /// The next update, and the time until it came.
    async fn timed(&mut self) -> (Update, Duration) {
        let began = Instant::now();
        let update = self.next().await;
        (update, began.elapsed())
    }

    async fn ended(mut self) {
        assert_eq!(self.updates.recv().await, None);
        self.task.await.unwrap();
    }
}

fn inline(text: &str, destination: &str) -> Template {
    Template::new(Source::Inline(text.into()), destination)
}

fn change(templates: &[usize]) -> Change {
    Change { templates: templates.to_vec(), env: BTreeMap::new() }
}

#[tokio::test(start_paused = true)]
async fn templates_without_dependencies_are_rendered_once() {
    let test = TestTask::new();
    let env = Template { env: true, ..inline("A=1\nB='x {{ env \"NAME\" }}'", "secrets/env") };
    let more = Template { env: true, ..inline("A=2", "local/env") };
    let mut running = test.start(vec![inline("hello {{ env \"NAME\" }}", "local/a/b"), env, more]);
    let env = BTreeMap::from([("A".into(), "2".into()), ("B".into(), "x web".into())]);
    assert_eq!(running.next().await, Update::Ready(Change { templates: vec![0, 1, 2], env }));
    assert_eq!(test.read("local/a/b"), "hello web");
    assert_eq!(test.read("secrets/env"), "A=1\nB='x web'");
    running.ended().await;
}

#[tokio::test(start_paused = true)]
async fn missing_dependencies_delay_the_task_and_are_reported_every_three_seconds() {
    let test = TestTask::new();
    let text = "{{ with nomadVar \"a\" }}{{ .v }}{{ end }}{{ nomadVar \"b\" }}{{ nomadVar \"c\" }}{{ nomadVar \"d\" }}{{ nomadVar \"e\" }}";
    let mut running = test.start(vec![inline(text, "local/x"), inline("y", "local/y")]);
    let (update, took) = running.timed().await;
    let names = ["a", "b", "c"].map(|name| format!("nomad.var.block({name})")).join(", ");
    let awaited = Diagnosis::new(EventCode::AwaitsVariable, "variable a, variable b, variable c, and 2 more");
    let awaited = Diagnosis { name: "a".into(), ..awaited };
    assert_eq!(update, Update::Missing(format!("Missing: {names}, and 2 more"), awaited));
    assert!(took >= Duration::from_secs(3), "{took:?}");
    assert_eq!(test.read("local/y"), "y", "templates without dependencies are written at once");
    for name in ["a", "c", "d"] {
        test.data.set(name, name);
    }
    let (update, took) = running.timed().await;
    assert!(
        matches!(&update, Update::Missing(text, _) if text == "Missing: nomad.var.block(b), nomad.var.block(e)"),
        "{update:?}"
    );
    assert!(took >= Duration::from_secs(2), "{took:?}");
    test.data.set("error", "");
    let update = running.next().await;
    assert!(
        matches!(&update, Update::Missing(text, _) if text.ends_with("fails: the answer is too large")),
        "{update:?}"
    );
    test.data.set("b", "b");
    test.data.set("e", "e");
    assert_eq!(running.next().await, Update::Ready(change(&[0, 1])));
    assert_eq!(test.read("local/x"), "amap[v:b]map[v:c]map[v:d]map[v:e]");
    running.shutdown.cancel();
    running.ended().await;
}

#[tokio::test(start_paused = true)]
async fn a_change_is_reported_once_and_only_if_the_output_differs() {
    let test = TestTask::new();
    test.data.set("a", "1");
    test.data.set("b", "1");
    let b = Template { env: true, ..inline("B={{ (nomadVar \"b\").v }}", "local/b") };
    let mut running = test.start(vec![inline("{{ (nomadVar \"a\").v }}", "local/a"), b]);
    let env = |value: &str| BTreeMap::from([("B".to_owned(), value.to_owned())]);
    assert_eq!(running.next().await, Update::Ready(Change { templates: vec![0, 1], env: env("1") }));
    test.data.set("c", "other");
    test.data.set("b", "2");
    assert_eq!(running.next().await, Update::Changed(Change { templates: vec![1], env: env("2") }));
    test.data.set("a", "2");
    assert_eq!(running.next().await, Update::Changed(Change { templates: vec![0], env: env("2") }));
    assert_eq!((test.read("local/a"), test.read("local/b")), ("2".into(), "B=2".into()));
    running.shutdown.cancel();
    running.ended().await;
}

#[tokio::test(start_paused = true)]
async fn a_template_is_rendered_again_only_for_what_it_reads() {
    let test = TestTask::new();
    test.data.set("a", "1");
    test.data.set("b", "1");
    let templates = vec![inline("{{ (nomadVar \"a\").v }}", "local/a"), inline("{{ (nomadVar \"b\").v }}", "local/b")];
    let mut running = test.start(templates);
    assert_eq!(running.next().await, Update::Ready(change(&[0, 1])));
    test.write("local/a", "edited by the task");
    test.data.set("b", "2");
    assert_eq!(running.next().await, Update::Changed(change(&[1])));
    assert_eq!(test.read("local/a"), "edited by the task");
    running.shutdown.cancel();
    running.ended().await;
}

#[tokio::test(start_paused = true)]
async fn a_change_is_reported_to_each_agent_until_it_is_applied() {
    let mut test = TestTask::new();
    let markers = ChangeMarkers::new(test.dir.path().to_owned());
    test.config.markers = Some(markers.clone());
    test.data.set("a", "1");
    let templates = vec![inline("same", "local/b"), inline("{{ (nomadVar \"a\").v }}", "local/a")];
    let mut running = test.start(templates.clone());
    assert_eq!(running.next().await, Update::Ready(change(&[0, 1])));
    test.data.set("a", "2");
    assert_eq!(running.next().await, Update::Changed(change(&[1])));
    running.shutdown.cancel();
    running.ended().await;

    test.config.restored = true;
    for expected in [Some(Update::Changed(change(&[1]))), None] {
        // The manager ends after their first rendering.
        let mut running =
            test.start(templates.iter().map(|template| Template { once: true, ..template.clone() }).collect());
        assert_eq!(running.next().await, Update::Ready(change(&[])));
        assert_eq!(running.updates.recv().await, expected);
        markers.clear(vec![1]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_changed_file_is_detected() {
    let test = TestTask::new();
    let mut running = test.start(vec![
        inline("<{{ file \"local/first\" }}>", "local/second"),
        inline("{{ file \"local/in\" }}", "local/first"),
    ]);
    let (update, _) = running.timed().await;
    assert!(
        matches!(&update, Update::Missing(text, _) if text == "Missing: file(local/first), file(local/in)"),
        "{update:?}"
    );
    test.write("local/in", "one");
    assert_eq!(running.next().await, Update::Ready(change(&[0, 1])), "a template may read the output of another one");
    assert_eq!(test.read("local/second"), "<one>");
    test.write("local/in", "two");
    assert_eq!(running.next().await, Update::Changed(change(&[1])));
    assert_eq!(running.next().await, Update::Changed(change(&[0])));
    assert_eq!(test.read("local/second"), "<two>");
    running.shutdown.cancel();
    running.ended().await;
}

#[tokio::test(start_paused = true)]
async fn changes_are_collected_for_the_configured_time() {
    let mut test = TestTask::new();
    test.config.wait = Some(Wait { min: Duration::from_secs(5), max: Duration::from_secs(12) });
    test.data.set("a", "0");
    let hasty = Template {
        wait: Some(Wait { min: Duration::from_secs(1), max: Duration::from_secs(1) }),
        ..inline("{{ (nomadVar \"a\").v }}", "local/hasty")
    };
    let mut running = test.start(vec![inline("{{ (nomadVar \"a\").v }}", "local/a"), hasty]);
    let (update, took) = running.timed().await;
    assert_eq!((update, took), (Update::Ready(change(&[0, 1])), Duration::ZERO), "the first rendering is immediate");
    let began = Instant::now();
    test.data.set("a", "1");
    let (update, took) = running.timed().await;
    assert_eq!((update, took.as_secs()), (Update::Changed(change(&[1])), 1));
    let (update, _) = running.timed().await;
    assert_eq!((update, began.elapsed().as_secs()), (Update::Changed(change(&[0])), 5));
    // With a change every three seconds, the minimum of five never passes, but the maximum of twelve does.
    let began = Instant::now();
    let mut next = tokio::time::interval(Duration::from_secs(3));
    let mut number = 1;
    let update = loop {
        tokio::select! {
            _ = next.tick() => {
                number += 1;
                test.data.set("a", &number.to_string());
            }
            update = running.next() => match update {
                Update::Changed(changed) if changed.templates == [1] => {}
                other => break other,
            },
        }
    };
    assert!(matches!(&update, Update::Changed(changed) if changed.templates.contains(&0)), "{update:?}");
    assert_eq!(began.elapsed().as_secs(), 12);
    running.shutdown.cancel();
    running.task.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_template_with_once_ignores_changes() {
    let test = TestTask::new();
    test.data.set("a", "1");
    let once = Template { once: true, ..inline("{{ (nomadVar \"a\").v }}", "local/a") };
    let mut running = test.start(vec![once.clone(), inline("{{ (nomadVar \"a\").v }}", "local/b")]);
    assert_eq!(running.next().await, Update::Ready(change(&[0, 1])));
    test.data.set("a", "2");
    assert_eq!(running.next().await, Update::Changed(change(&[1])));
    assert_eq!(test.read("local/a"), "1");
    running.shutdown.cancel();
    running.ended().await;
    let mut alone = test.start(vec![once]);
    assert_eq!(alone.next().await, Update::Ready(change(&[0])));
    alone.ended().await;
}

#[tokio::test(start_paused = true)]
async fn for_a_restored_task_differing_files_are_reported_as_changed() {
    let mut test = TestTask::new();
    test.config.restored = true;
    test.data.set("a", "new");
    test.write("local/a", "old");
    test.write("local/b", "same");
    let templates = vec![inline("{{ (nomadVar \"a\").v }}", "local/a"), inline("same", "local/b")];
    let mut running = test.start(templates.clone());
    assert_eq!(running.next().await, Update::Ready(change(&[])));
    assert_eq!(running.next().await, Update::Changed(change(&[0])));
    running.shutdown.cancel();
    running.ended().await;
    let mut running = test.start(templates);
    assert_eq!(running.next().await, Update::Ready(change(&[])), "identical files are not");
    test.data.set("a", "newer");
    assert_eq!(running.next().await, Update::Changed(change(&[0])));
    running.shutdown.cancel();
    running.ended().await;
}

#[tokio::test(start_paused = true)]
async fn a_failure_is_the_last_update() {
    for (template, message) in [
        (inline("\n{{ parseInt \"x\" }}", "local/a"), "template local/a line 2: parseInt: \"x\" is not an integer"),
        (inline("{{ nope }}", "local/a"), "template local/a line 1: function \"nope\" is not defined"),
        (
            Template { env: true, ..inline("A=1\nB", "local/e") },
            "template local/e line 2: in the rendered environment: missing \"=\" after the variable name",
        ),
        (inline("x", "../other/a"), "template ../other/a: ../other/a is outside the task and allocation directories"),
    ] {
        let test = TestTask::new();
        let mut running = test.start(vec![template]);
        let Update::Failed(error) = running.next().await else { panic!("{message}") };
        assert_eq!(error.to_string(), message);
        running.ended().await;
    }
    let test = TestTask::new();
    test.data.set("a", "1");
    let mut running = test.start(vec![inline("{{ parseInt (nomadVar \"a\").v }}", "local/a")]);
    assert_eq!(running.next().await, Update::Ready(change(&[0])));
    test.data.set("a", "x");
    assert!(matches!(running.next().await, Update::Failed(error) if error.line == Some(1)));
    assert_eq!(test.read("local/a"), "1");
    running.ended().await;
}

#[tokio::test(start_paused = true)]
async fn the_manager_stops_if_the_receiver_is_dropped() {
    let test = TestTask::new();
    let running = test.start(vec![inline("{{ nomadVar \"a\" }}", "local/a")]);
    drop(running.updates);
    running.task.await.unwrap();
}

mod needs_root {
    use std::path::PathBuf;

    use rustix::mount::{MountFlags, UnmountFlags, mount, unmount};

    use super::*;

    /// A file system with space for two small files.
    struct SmallDisk(PathBuf);

    impl SmallDisk {
        fn mount(path: PathBuf) -> Self {
            mount("tmpfs", &path, "tmpfs", MountFlags::empty(), c"nr_blocks=2").expect("mounting needs root");
            Self(path)
        }
    }

    impl Drop for SmallDisk {
        fn drop(&mut self) {
            unmount(&self.0, UnmountFlags::DETACH).unwrap();
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_full_disk_postpones_a_change_and_fails_only_a_task_that_has_yet_to_start() {
        let mut test = TestTask::new();
        let disk = SmallDisk::mount(test.dir.path().join("web/local"));
        let templates = || vec![inline("{{ (nomadVar \"a\").v }}", "local/a")];
        test.data.set("a", "1");
        let mut running = test.start(templates());
        assert_eq!(running.next().await, Update::Ready(change(&[0])));

        test.write("local/ballast", "x");
        test.data.set("a", "2");
        let cause = "cannot write local/a: No space left on device (os error 28)";
        let postponed = Update::Postponed(format!("Template update postponed: {cause}"));
        assert_eq!(running.next().await, postponed);
        let repeated = tokio::time::timeout(3 * FULL_DISK_RETRY, running.next()).await;
        assert_eq!((repeated.ok(), test.read("local/a").as_str()), (None, "1"));

        assert!(matches!(test.start(templates()).next().await, Update::Failed(error) if error.cause == cause));
        test.config.restored = true;
        let mut restored = test.start(templates());
        assert_eq!(restored.next().await, postponed);
        restored.shutdown.cancel();
        restored.ended().await;

        fs::remove_file(disk.0.join("ballast")).unwrap();
        assert_eq!(running.next().await, Update::Changed(change(&[0])));
        assert_eq!(test.read("local/a"), "2");
    }
}
