//! What the node has measured of its machine and its tasks.

use std::sync::Arc;

use crate::clock::Clock;
use crate::config::Config;
use crate::loops::Loops;
use crate::node::DescriptionSender;
use crate::node::host_stats::HostMeter;
use crate::node_metrics::NodeMetrics;
use crate::timeline::Timeline;
use crate::usage_history::{self, UsageHistory};

/// The loops that measure tasks belong to [`crate::alloc::spawn_loops`].
#[derive(Debug)]
pub(crate) struct Measurements {
    pub(crate) metrics: Arc<NodeMetrics>,
    pub(crate) usage_history: Arc<UsageHistory>,
    pub(crate) timeline: Arc<Timeline>,
}

impl Measurements {
    pub(crate) fn open(config: &Config) -> Self {
        Self {
            metrics: Arc::default(),
            usage_history: UsageHistory::open(&config.state_dir).into(),
            timeline: Timeline::open(&config.state_dir, config.saves_history).into(),
        }
    }

    pub(super) fn spawn_loops(
        &self,
        loops: &mut Loops,
        config: &Config,
        clock: Clock,
        description: &DescriptionSender,
    ) {
        if config.telemetry.node {
            let meter = HostMeter::new(clock.clone(), config.alloc_dir.clone(), description.subscribe());
            loops.spawn(meter.publish(config.telemetry.interval, Arc::clone(&self.metrics)));
        }
        loops.spawn_graceful(|stop| usage_history::keep_saved(Arc::clone(&self.usage_history), clock, stop));
    }
}
