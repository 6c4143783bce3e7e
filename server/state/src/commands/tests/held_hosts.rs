//! The holders of host names, and the names of services that jobs declare.

use orch_model::Namespace;
use orch_model::job::Service;
use orch_model::service::RoutedHost;

use super::*;

/// The job `web` with the service `service`, and a route for `host` unless that is empty.
fn routed(namespace: &str, service: &str, host: &str) -> Job {
    let mut job = Job { namespace: namespace.into(), ..testing::job("web", 1) };
    let rule = format!("traefik.http.routers.a.rule=Host(`{host}`)");
    let tags = vec![if host.is_empty() { "traefik.enable=true".to_owned() } else { rule }];
    job.task_groups[0].services = vec![Service { name: service.into(), tags, ..Service::default() }];
    job
}

impl Log {
    fn run(&mut self, job: Job) {
        let reply = self.register(job, u128::from(self.index) + 1000).reply;
        assert!(!matches!(reply, Reply::Rejected(_)), "{reply:?}");
    }

    fn stop_web(&mut self, namespace: &str, purge: bool) {
        let Command::DeregisterJob(stop) = deregister("web", purge, u128::from(self.index) + 1000) else { panic!() };
        self.apply(Command::DeregisterJob(DeregisterJob {
            job: JobKey::new(&namespace.into(), &"web".into()),
            ..stop
        }));
    }

    /// Does the leader's work, and returns the holder of a host.
    fn settled_holder(&mut self, host: &RoutedHost) -> Option<String> {
        if let Some(due) = HoldHosts::due(&self.state) {
            self.apply(Command::HoldHosts(due));
        }
        assert_eq!(HoldHosts::due(&self.state), None);
        self.state.held_host(host).map(|held| held.namespace.to_string())
    }
}

fn shop() -> RoutedHost {
    RoutedHost::Literal("shop.b".into())
}

#[test]
fn a_host_stays_with_its_namespace_until_no_stored_job_there_names_it() {
    for (host, key) in [
        ("shop.b", shop()),
        ("${NOMAD_JOB_ID}.b", RoutedHost::Literal("web.b".into())),
        ("", RoutedHost::OfService("shop".into())),
    ] {
        let mut log = Log::default();
        log.run(routed("b", "Shop", host));
        assert_eq!(log.settled_holder(&key).unwrap(), "b");
        log.run(routed("a", "shop", host));
        log.stop_web("b", false);
        assert_eq!(log.settled_holder(&key).unwrap(), "b");
        log.stop_web("b", true);
        assert_eq!(log.settled_holder(&key).unwrap(), "a");
        log.run(routed("a", "shop", "other.b"));
        assert_eq!(log.settled_holder(&key), None);
    }
}

#[test]
fn the_first_holders_are_those_that_get_the_requests() {
    let mut log = Log::with_nodes(1);
    log.run(routed("stopped", "shop", "shop.b"));
    log.stop_web("stopped", false);
    log.run(routed("a-later", "shop", "other.b"));
    log.run(routed("first", "shop", "shop.b"));
    log.run(routed("a-later", "shop", "shop.b"));
    log.run(routed("first", "renamed", "shop.b"));
    assert_eq!(log.state.job_holding_host(&shop()).unwrap().namespace.as_str(), "first");
    log.run(routed("default", "shop", "shop.b"));
    log.place("web", 1, &[(1, 1)]);
    assert_eq!(log.settled_holder(&shop()).unwrap(), "default", "no other job has an allocation");
}

#[test]
fn a_host_is_kept_while_an_earlier_version_serves_it() {
    let mut log = Log::with_nodes(1);
    log.run(routed("default", "shop", "shop.b"));
    log.place("web", 1, &[(1, 1)]);
    log.settled_holder(&shop());
    log.run(routed("other", "shop", "shop.b"));
    log.run(routed("default", "shop", "typo.b"));
    assert_eq!(log.settled_holder(&shop()).unwrap(), "default");
    log.report(1, ClientStatus::Complete);
    assert_eq!(log.settled_holder(&shop()).unwrap(), "other");
}

#[test]
fn a_restore_brings_the_holders_of_the_backup_back_and_a_late_change_leaves_them() {
    let mut log = Log::default();
    log.run(routed("a", "shop", "shop.b"));
    log.settled_holder(&shop());
    log.run(routed("b", "shop", "shop.b"));
    log.stop_web("a", false);
    let backup = super::restore::backup(&log.state, 5, 1).remove(0);
    log.stop_web("a", true);
    let late = HoldHosts::due(&log.state).unwrap();
    assert_eq!(log.settled_holder(&shop()).unwrap(), "b");
    assert_eq!(log.apply(backup).reply, Reply::Done);
    log.apply(Command::HoldHosts(late));
    assert_eq!(log.settled_holder(&shop()).unwrap(), "a");
}

#[test]
fn a_late_release_leaves_a_host_that_its_namespace_has_got_again() {
    let mut log = Log::default();
    log.run(routed("a", "shop", "shop.b"));
    log.settled_holder(&shop());
    log.stop_web("a", true);
    let late = HoldHosts::due(&log.state).unwrap();
    assert_eq!(log.settled_holder(&shop()), None);
    log.run(routed("a", "shop", "shop.b"));
    log.settled_holder(&shop());
    log.apply(Command::HoldHosts(late));
    assert!(log.state.held_host(&shop()).is_some());
}

#[test]
fn a_name_means_default_only_while_no_stored_job_of_the_namespace_declares_it() {
    let meant = |log: &Log, name| log.state.namespace_of_service(&Namespace::new("staging"), name).to_string();
    for (declared, name) in [("DB", "db"), ("${NOMAD_JOB_ID}-db", "web-db"), ("db-${NOMAD_ALLOC_INDEX}", "db-3")] {
        let mut log = Log::default();
        log.run(routed("production", declared, ""));
        assert_eq!(meant(&log, name), "default");
        log.run(routed("staging", declared, ""));
        log.stop_web("staging", false);
        assert_eq!([meant(&log, name), meant(&log, "other-db")], ["staging", "default"]);
        log.stop_web("staging", true);
        assert_eq!(meant(&log, name), "default");
    }
}
