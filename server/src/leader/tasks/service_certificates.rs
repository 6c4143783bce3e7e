//! Gets certificates for the host names of services, and renews them.
//!
//! Account, orders and certificates are variables, so that a new leader goes on where this one has stopped.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use async_trait::async_trait;
use orch_acme::{ChallengeKind, Client, Coverage, Order, Settings};
use orch_api::ingress::{CERTIFICATES, Certificate, ORDERS};
use orch_failure::ErrorChain;
use orch_ingress_tags::RouterKind;
use orch_model::load::fixed_services;
use orch_model::notify::FaultKind;
use orch_model::service::DEFAULT_RULE_ATTRIBUTE;
use orch_model::variable::{Items, Variable};
use orch_model::{Namespace, StateIndex};
use orch_state::commands::{ChangeVariable, VariableChange};
use orch_state::{Command, JobRow, State, Table};
use tracing::{info, warn};

use super::{Task, report_faults};
use crate::clock::wall_clock;
use crate::consensus::ConsensusError;
use crate::leader::LeaderContext;

/// The account at the ACME CA.
const ACCOUNT: &str = "ingress/account";

/// Time for an ACME challenge response to reach the ingress nodes.
const PROPAGATION: Duration = Duration::from_secs(2);

/// Backoff after the first failure, in seconds. It quadruples with each further failure, up to a day: CAs limit
/// the number of attempts.
const FIRST_PAUSE: i64 = 300;
const LONGEST_PAUSE: i64 = 24 * 3600;

#[derive(Debug, Default)]
pub(super) struct IssueServiceCertificates {
    client: Option<Client>,
    /// The names of each certificate, as of the index of the services and the default rules in `checked`.
    wanted: BTreeSet<Vec<String>>,
    /// Names with a wildcard that get no certificate, and were logged.
    unprovable: BTreeSet<String>,
    checked: Option<(StateIndex, BTreeSet<String>)>,
}

#[async_trait]
impl Task for IssueServiceCertificates {
    fn name(&self) -> &'static str {
        "issue_service_certificates"
    }

    fn interval(&self, context: &LeaderContext) -> Duration {
        Duration::from_secs(if context.config.acme.is_some() { 2 } else { 3600 })
    }

    async fn run(&mut self, context: &LeaderContext) -> Result<(), ConsensusError> {
        let Some(settings) = &context.config.acme else {
            return report_faults(context, FaultKind::CertificateOrder, BTreeMap::new()).await;
        };
        let state = context.store.snapshot();
        if !context.keyring.is_usable() {
            return Ok(());
        }
        let specs = state.metered_jobs().map(|row| row.job.job_modify_index);
        let inputs = (
            specs.fold(state.table_index(Table::Services), StateIndex::max),
            default_rules(&state, &context.config.ingress_pools),
        );
        if self.checked.as_ref() != Some(&inputs) {
            let (wanted, unprovable) = provable(asked_for(&state, &inputs.1, settings), settings);
            for name in unprovable.difference(&self.unprovable) {
                warn!(name, "a name with a wildcard gets no certificate: set dns_hook in the acme block");
            }
            (self.wanted, self.unprovable) = (wanted, unprovable);
            self.checked = Some(inputs);
        }
        let variables = Variables { context };
        let mut stored = variables.certificates();
        // Wildcards sort first, so the hosts below them find their certificate in `stored`.
        for names in &self.wanted {
            let now = wall_clock().0 / 1_000_000_000;
            if !orch_acme::needs_order(names, &self.wanted, &stored, now) {
                continue;
            }
            let path = format!("{ORDERS}{}", path_of(names));
            let attempt = variables.read(&path).unwrap_or_default();
            // A later time is from a clock that was ahead.
            if (now + 1..=now + LONGEST_PAUSE).contains(&number(&attempt, "next_attempt")) {
                continue;
            }
            match issue(&mut self.client, &variables, settings, names, &path, &attempt).await {
                Ok(certificate) => {
                    info!(?names, "got a certificate");
                    stored.extend(certificate);
                }
                Err(IssueError::Consensus(error)) => return Err(error),
                Err(IssueError::Authority { error, is_unknown_account }) => {
                    if is_unknown_account {
                        variables.delete(ACCOUNT).await?;
                    }
                    let failures = number(&attempt, "failures");
                    // Retry immediately after replacing the account, once; then back off.
                    let pause =
                        if is_unknown_account && failures == 0 { 0 } else { FIRST_PAUSE << (2 * failures).min(20) };
                    let next = now + pause.min(LONGEST_PAUSE);
                    warn!(?names, error, "did not get a certificate: trying again later");
                    let failed = [
                        ("failures", (failures + 1).to_string()),
                        ("next_attempt", next.to_string()),
                        ("error", error),
                    ];
                    variables.write(&path, failed.map(|(name, value)| (name.to_owned(), value)).into()).await?;
                    self.client = None;
                }
            }
        }
        report_faults(context, FaultKind::CertificateOrder, self.failed_orders(&variables, &stored)).await
    }
}

impl IssueServiceCertificates {
    /// The error of each wanted certificate whose last order has failed, by its first name.
    fn failed_orders(&self, variables: &Variables<'_>, stored: &[Coverage]) -> BTreeMap<String, String> {
        let now = wall_clock().0 / 1_000_000_000;
        let failed = self.wanted.iter().filter_map(|names| {
            let error = variables.read(&format!("{ORDERS}{}", path_of(names)))?.remove("error")?;
            orch_acme::needs_order(names, &self.wanted, stored, now).then_some((names.first()?.clone(), error))
        });
        failed.collect()
    }
}

enum IssueError {
    Consensus(ConsensusError),
    Authority { error: String, is_unknown_account: bool },
}

impl From<ConsensusError> for IssueError {
    fn from(error: ConsensusError) -> Self {
        Self::Consensus(error)
    }
}

impl From<orch_acme::Error> for IssueError {
    fn from(error: orch_acme::Error) -> Self {
        Self::Authority { error: ErrorChain(&error).to_string(), is_unknown_account: error.is_unknown_account() }
    }
}

/// Gets a certificate, or goes on with the order that another leader has begun.
async fn issue(
    client: &mut Option<Client>,
    variables: &Variables<'_>,
    settings: &Settings,
    names: &[String],
    path: &str,
    attempt: &Items,
) -> Result<Option<Coverage>, IssueError> {
    let client = match client {
        Some(client) => client,
        None => client.insert(variables.account(settings).await?),
    };
    let begun = attempt.get("order").and_then(|order| serde_json::from_str::<Order>(order).ok());
    let order = match begun.filter(|order| order.names == names) {
        Some(order) => order,
        None => {
            let order = client.order(names).await?;
            let mut items = attempt.clone();
            items.insert("order".to_owned(), json(&order)?);
            items.insert("challenges".to_owned(), json(&order.challenges)?);
            variables.write(path, items).await?;
            tokio::time::sleep(PROPAGATION).await;
            order
        }
    };
    let Certificate { certificate, key } = client.finish(&order).await?;
    let coverage = Coverage::of(&certificate);
    let issued = [("certificate".to_owned(), certificate), ("key".to_owned(), key)];
    variables.write(&format!("{CERTIFICATES}{}", path_of(names)), issued.into()).await?;
    variables.delete(path).await?;
    Ok(coverage)
}

fn json(value: &impl serde::Serialize) -> Result<String, IssueError> {
    serde_json::to_string(value)
        .map_err(|error| IssueError::Authority { error: error.to_string(), is_unknown_account: false })
}

fn number(items: &Items, name: &str) -> i64 {
    items.get(name).and_then(|text| text.parse().ok()).unwrap_or(0)
}

/// The part of a variable's path that stands for a certificate.
fn path_of(names: &[String]) -> String {
    const LONGEST: usize = 90;
    // Paths have no dots.
    let first = names.first().map(|name| name.replace('.', "_").replace('*', "~")).unwrap_or_default();
    if names.len() == 1 && first.len() <= LONGEST {
        return first;
    }
    // Certificates with one path would replace each other without end.
    format!("{first:.LONGEST$}~{:08x}", crc32fast::hash(names.join(",").as_bytes()))
}

/// The default rules of the proxies that get certificates: those in `pools`, or all if it is empty.
fn default_rules(state: &State, pools: &[String]) -> BTreeSet<String> {
    let nodes = state.nodes().map(|node| &node.described);
    let trusted = nodes.filter(|node| pools.is_empty() || pools.iter().any(|pool| *pool == node.node_pool));
    trusted.filter_map(|node| node.attributes.get(DEFAULT_RULE_ATTRIBUTE).cloned()).collect()
}

/// Names of the certificates that the routes of services ask for.
fn asked_for(state: &State, default_rules: &BTreeSet<String>, settings: &Settings) -> BTreeSet<Vec<String>> {
    let mut tags: BTreeMap<(String, Vec<String>), ()> = BTreeMap::new();
    for (namespace, name) in state.services() {
        for instance in state.instances_of_service(namespace, name) {
            let own = instance.tags();
            if orch_ingress_tags::ask_for_ingress(&own) {
                tags.insert((name.to_owned(), own), ());
            }
        }
    }
    let routed = state.standalone_services().filter(|service| orch_ingress_tags::ask_for_ingress(&service.tags));
    tags.extend(routed.map(|service| ((service.name.clone(), service.tags.clone()), ())));
    // A service that sleeps has no instance, and the request that wakes it needs the certificate first.
    for JobRow { job, .. } in state.metered_jobs().map(AsRef::as_ref) {
        let asleep = job.task_groups.iter().filter(|group| group.is_autoscaled() && group.count == 0);
        let services = asleep.flat_map(|group| fixed_services(job, group));
        tags.extend(services.filter(|(_, tags)| orch_ingress_tags::ask_for_ingress(tags)).map(|service| (service, ())));
    }
    let mut wanted = BTreeSet::new();
    for (service, tags) in tags.into_keys() {
        for router in orch_ingress_tags::declared(&service, &tags) {
            if !router.is_tls || router.unsupported.is_some() || router.kind == (RouterKind::Tcp { passthrough: true })
            {
                continue;
            }
            let certificates = if !router.tls_domains.is_empty() {
                router.tls_domains
            } else if router.rule_text.is_empty() {
                default_rules.iter().map(|rule| orch_ingress_tags::default_hosts(rule, &service)).collect()
            } else {
                vec![router.rule.hosts().into_iter().map(str::to_owned).collect()]
            };
            for named in certificates {
                let names: BTreeSet<String> = named.into_iter().filter(|name| is_served(name, settings)).collect();
                wanted.extend((!names.is_empty()).then(|| names.into_iter().collect()));
            }
        }
    }
    wanted
}

/// Takes the names out of certificates that the challenge cannot prove: only DNS proves one with a wildcard. Names that a
/// remaining wildcard covers are taken out too.
fn provable(asked: BTreeSet<Vec<String>>, settings: &Settings) -> (BTreeSet<Vec<String>>, BTreeSet<String>) {
    let by_dns = matches!(settings.challenge, ChallengeKind::Dns { .. });
    let mut wanted = BTreeSet::new();
    let mut unprovable = BTreeSet::new();
    for mut names in asked {
        unprovable.extend(names.extract_if(.., |name| name.starts_with('*') && !by_dns));
        wanted.extend((!names.is_empty()).then(|| orch_acme::without_redundant(&names)));
    }
    (wanted, unprovable)
}

/// Whether `name` is a DNS name that a CA can certify, and is within the configured domains.
fn is_served(name: &str, settings: &Settings) -> bool {
    let plain = name.strip_prefix("*.").unwrap_or(name);
    let is_label = |label: &str| !label.is_empty() && label.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-');
    let is_below = |domain: &String| plain == domain || plain.ends_with(&format!(".{domain}"));
    plain.contains('.')
        && plain.split('.').all(is_label)
        && plain.parse::<std::net::IpAddr>().is_err()
        && (settings.domains.is_empty() || settings.domains.iter().any(is_below))
}

fn home() -> Namespace {
    Namespace::new(Namespace::DEFAULT)
}

/// Variables of the namespace `default`. Each read takes a new snapshot: a run must see the account that it has written.
struct Variables<'a> {
    context: &'a LeaderContext,
}

impl Variables<'_> {
    fn open(&self, variable: &Variable) -> Option<Items> {
        let seal_context = Variable::seal_context(&variable.namespace, &variable.path);
        let plain = self.context.keyring.open_sealed(&seal_context, &variable.items).ok()?;
        serde_json::from_slice(&plain).ok()
    }

    fn read(&self, path: &str) -> Option<Items> {
        self.open(self.context.store.snapshot().variable(&home(), path)?)
    }

    fn certificates(&self) -> Vec<Coverage> {
        let state = self.context.store.snapshot();
        let namespace = home();
        let found = state.variables_below(&namespace, CERTIFICATES);
        found.filter_map(|variable| Coverage::of(self.open(variable)?.get("certificate")?)).collect()
    }

    async fn write(&self, path: &str, items: Items) -> Result<(), ConsensusError> {
        let internal = |error: String| ConsensusError::Internal(error);
        let plain = serde_json::to_vec(&items).map_err(|error| internal(error.to_string()))?;
        let sealed = self.context.keyring.seal(&Variable::seal_context(&home(), path), &plain);
        let items = sealed.map_err(|error| internal(error.to_string()))?;
        self.change(path, VariableChange::Put { items, check_index: None, lock: None, same_since: None, readers: None })
            .await
    }

    async fn delete(&self, path: &str) -> Result<(), ConsensusError> {
        self.change(path, VariableChange::Delete { check_index: None, lock: None }).await
    }

    async fn change(&self, path: &str, change: VariableChange) -> Result<(), ConsensusError> {
        let change = ChangeVariable { namespace: home(), path: path.to_owned(), change };
        self.context.consensus.propose(Command::ChangeVariable(Box::new(change))).await.map(drop)
    }

    /// Opens the account at the CA, or creates one.
    async fn account(&self, settings: &Settings) -> Result<Client, IssueError> {
        let key_id = settings.binding.as_ref().map(|binding| &binding.key_id);
        // The binding is only needed to create an account, so it may be removed from the configuration afterwards.
        let known = self.read(ACCOUNT).filter(|items| {
            items.get("directory") == Some(&settings.directory)
                && (key_id.is_none() || items.get("eab_key_id") == key_id)
        });
        let credentials = known.as_ref().and_then(|items| items.get("credentials")).map(String::as_str);
        let (client, created) = Client::open(settings, credentials).await?;
        if let Some(credentials) = created {
            let items = [("directory".to_owned(), settings.directory.clone()), ("credentials".to_owned(), credentials)];
            let bound = key_id.map(|id| ("eab_key_id".to_owned(), id.clone()));
            self.write(ACCOUNT, items.into_iter().chain(bound).collect()).await?;
        }
        Ok(client)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_that_an_authority_can_check_get_certificates() {
        let mut settings = Settings {
            directory: String::new(),
            email: None,
            ca_file: None,
            binding: None,
            challenge: ChallengeKind::Http,
            domains: vec!["example.com".to_owned()],
        };
        for (name, served) in [
            ("example.com", true),
            ("shop.example.com", true),
            ("notexample.com", false),
            ("*.example.com", true),
            ("*", false),
            ("localhost", false),
            ("10.0.0.1", false),
            ("a b.example.com", false),
        ] {
            assert_eq!(is_served(name, &settings), served, "{name}");
        }
        let wildcard = "*.example.com".to_owned();
        let plain = "example.com".to_owned();
        let asked = BTreeSet::from([vec![wildcard.clone(), plain.clone()], vec![wildcard.clone()]]);
        assert_eq!(provable(asked.clone(), &settings), ([vec![plain]].into(), [wildcard].into()));
        settings.challenge = ChallengeKind::Dns { hook: "/hook".into() };
        assert_eq!(provable(asked.clone(), &settings), (asked, [].into()));
        let beside = vec!["*.example.com".to_owned(), "shop.example.com".to_owned()];
        assert_eq!(provable([beside.clone()].into(), &settings).0, [beside[..1].to_vec()].into());
        settings.challenge = ChallengeKind::Http;
        assert_eq!(provable([beside.clone()].into(), &settings).0, [beside[1..].to_vec()].into());
    }

    #[test]
    fn each_set_of_names_has_a_valid_path_of_its_own() {
        let long = "x.".repeat(120) + "org";
        let sets: [&[&str]; 4] = [&["a.b"], &["a.b", "c.d"], &["*.a.b"], &[&long]];
        let paths =
            BTreeSet::from(sets.map(|names| path_of(&names.iter().map(ToString::to_string).collect::<Vec<_>>())));
        assert_eq!(paths.len(), sets.len());
        paths.iter().for_each(|path| orch_model::variable::check_path(&format!("{CERTIFICATES}{path}")).unwrap());
    }

    #[test]
    fn a_sleeping_service_gets_its_certificate() {
        let tags =
            ["enable=true", "http.routers.a.rule=Host(`${NOMAD_JOB_ID}.example.com`)", "http.routers.a.tls=true"];
        let tags = tags.map(|tag| format!("traefik.{tag}")).into();
        let policy = [("check".to_owned(), serde_json::Value::Null)].into();
        let mut job = orch_model::testing::job("shop", 0);
        job.task_groups[0].services =
            vec![orch_model::job::Service { name: "shop".into(), tags, ..Default::default() }];
        job.task_groups[0].scaling = Some(orch_model::job::ScalingPolicy { policy, ..Default::default() });
        let register = orch_state::commands::RegisterJob::new(job, orch_model::EvalId::default());
        let command = orch_state::Command::RegisterJob(Box::new(register));
        let mut state = State::default();
        orch_state::apply(&mut state, 1, &orch_state::Entry::new(orch_state::RULES, wall_clock(), command));
        let directory = String::new();
        let challenge = ChallengeKind::Http;
        let settings =
            Settings { directory, email: None, ca_file: None, binding: None, challenge, domains: Vec::new() };
        assert_eq!(asked_for(&state, &BTreeSet::new(), &settings), [vec!["shop.example.com".to_owned()]].into());
    }
}
