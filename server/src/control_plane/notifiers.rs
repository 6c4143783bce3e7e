//! What the API needs of the receivers of notifiers.

use async_trait::async_trait;
use orch_http::control::{CheckedReceiver, NotifierReceivers};
use orch_http_client::AddressGuard;
use orch_model::notify::{Notifier, NotifierFormat};
use orch_notify::Message;

use super::{HttpResult, ServerControlPlane};
use crate::clock::wall_clock;
use crate::consensus::Consensus as _;
use crate::receivers::{self, DeliveryError};

impl ServerControlPlane {
    fn guard(&self, is_of_operator: bool) -> AddressGuard {
        receivers::guard(is_of_operator, &self.node.store().snapshot(), &self.node.members())
    }
}

#[async_trait]
impl NotifierReceivers for ServerControlPlane {
    fn check_receiver(
        &self,
        url: &str,
        format: Option<NotifierFormat>,
        is_of_operator: bool,
    ) -> HttpResult<CheckedReceiver> {
        receivers::check(url, format, &self.guard(is_of_operator)).map_err(orch_http::Error::invalid)
    }

    fn advertised_http_address(&self) -> &str {
        &self.config.http_advertise
    }

    async fn send_test(&self, notifier: &Notifier) -> Result<(), String> {
        let guard = self.guard(notifier.settings.is_of_operator);
        let delivered = if notifier.is_heartbeat() {
            receivers::call_switch(notifier, &self.keyring, &guard).await
        } else {
            let sender = receivers::sender(&self.node.store().snapshot(), &self.config.region);
            receivers::deliver(notifier, &Message::test(notifier, sender, wall_clock()), &self.keyring, &guard).await
        };
        delivered.map_err(|DeliveryError { reason, answer, .. }| {
            let origin = &notifier.settings.origin;
            if answer.is_empty() { format!("{origin} {reason}") } else { format!("{origin} {reason}: {answer}") }
        })
    }
}
