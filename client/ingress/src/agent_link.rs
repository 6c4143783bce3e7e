//! The proxy's side of the connection with the agent.

use std::collections::BTreeSet;
use std::os::fd::OwnedFd;
use std::os::unix::net::{UnixListener as StdUnixListener, UnixStream as StdUnixStream};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use orch_api::ingress::IngressSecrets;
use orch_proxy::link::{Link, receive_if_linked};
use orch_proxy::meter::Meters;
use orch_proxy::unreachable;
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};

use crate::auth_services::AuthServices;
use crate::builder::TableBuilder;
use crate::messages::{READ_AHEAD, Report, Update};
use crate::middleware::MiddlewareRunner;
use crate::ports;
use crate::table::Table;
use crate::tls::CertificateStore;
use crate::traffic::Traffic;

/// How often the agent learns about requests.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);
/// Time for the agent to take a report.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);

/// Where agents connect.
pub(crate) struct AgentPort {
    pub(crate) listener: StdUnixListener,
    /// The agent that has started the proxy. It has the sockets already.
    pub(crate) first: StdUnixStream,
    /// Copies of the entry points' sockets, for later agents.
    pub(crate) sockets: Vec<OwnedFd>,
}

/// Applies the agent's updates and sends it reports. While the agent is away, the proxy serves the last table.
pub(crate) async fn follow(
    AgentPort { listener, first, sockets }: AgentPort,
    mut builder: TableBuilder,
    tables: &watch::Sender<Arc<Table>>,
    certificates: &ArcSwap<CertificateStore>,
    middlewares: &MiddlewareRunner,
    traffic: &Traffic,
) -> std::io::Result<()> {
    listener.set_nonblocking(true)?;
    first.set_nonblocking(true)?;
    let control = UnixListener::from_std(listener)?;
    // The agent that has connected last.
    let mut agent = Some(Link::<Update>::new(UnixStream::from_std(first)?, READ_AHEAD));
    let mut secrets = IngressSecrets::default();
    let mut certificate_problems = Vec::new();
    let mut reported: Option<BTreeSet<String>> = None;
    let mut meters = Meters::default();
    let mut next_report = Instant::now() + REPORT_INTERVAL;
    loop {
        let deadline = builder.deadline();
        tokio::select! {
                   accepted = control.accept() => match accepted {
                       Ok((stream, _)) => {
                           // The agent connects again after a failure.
                           if ports::exchange(&stream, &sockets).await.is_ok() {
                               (agent, reported) = (Some(Link::new(stream, READ_AHEAD)), None);
                           }
                           continue;
                       }
                       Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
                   },
                   update = receive_if_linked(agent.as_mut()) => match update {
                       Some((update, mut files)) => {
        files.pop().map_or(Ok(()), crate::mesh::set_relay)?;
                           if let Some(mut given) = update.certificates {
                               // An agent that has restarted has none until a server answers.
                               if given.secrets.version == 0 {
                                   given.secrets = secrets;
                               }
                               let (store, problems) = CertificateStore::load(&given);
                               (secrets, certificate_problems) = (given.secrets, problems);
                               certificates.store(Arc::new(store));
                           }
                           if let Some(services) = update.auth_services {
                               let services = AuthServices { instances: services, declared_in: update.auth_declarations };
                               middlewares.forward_auth.services.store(Arc::new(services));
                           }
                           if let Some(held_hosts) = update.held_hosts {
                               builder.set_held_hosts(held_hosts);
                           }
                           if let Some(services) = update.metered {
                               meters.configure(services);
                               builder.set_metered(meters.services());
                           }
                           builder.update(update.services, update.is_complete);
                           builder.remove(&update.withdrawn);
                       }
                       None => {
                           agent = None;
                           continue;
                       }
                   },
                   () = sleep_until(deadline.unwrap_or_else(Instant::now)), if deadline.is_some() => {}
                   traffic = meters.next_report(), if agent.is_some() => {
                       if !report(&mut agent, &Report { metered: Some(traffic), ..Report::default() }).await {
                           agent = None;
                       }
                       continue;
                   }
                   () = sleep_until(next_report), if agent.is_some() => {
                       next_report = Instant::now() + REPORT_INTERVAL;
                       let news = Report { traffic: traffic.take(), unreachable: unreachable::list(), ..Report::default() };
                       if news != Report::default() && !report(&mut agent, &news).await {
                           agent = None;
                       }
                       continue;
                   }
               }
        let (table, mut warnings) = builder.build();
        warnings.extend(certificate_problems.iter().cloned());
        tables.send_replace(Arc::new(table));
        if agent.is_some() && reported.as_ref() != Some(&warnings) {
            let changed = Report { warnings: Some(warnings.clone()), ..Report::default() };
            if report(&mut agent, &changed).await {
                reported = Some(warnings.clone());
            } else {
                agent = None;
            }
        }
    }
}

async fn report(agent: &mut Option<Link<Update>>, report: &Report) -> bool {
    let Some(agent) = agent else { return false };
    matches!(timeout(REPORT_TIMEOUT, agent.send(report, &[])).await, Ok(Ok(())))
}
