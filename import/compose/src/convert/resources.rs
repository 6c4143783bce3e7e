//! Limits and reservations.

use orch_import::{DEFAULT_MHZ, DEFAULT_MIB, MHZ_OF_CORE, mebibytes};
use orch_model::job::{RequestedDevice, Resources};
use serde_json::json;

use super::{Draft, Translator};
use crate::item::{Item, Value};
use crate::load::whole;

impl Translator<'_> {
    pub(super) fn resources(&mut self, draft: &mut Draft<'_>) {
        let mut take = |key: &str, in_deploy: &str| {
            let values = [draft.keys.take(key), draft.keys.take(&format!("deploy.resources.{in_deploy}"))];
            values.into_iter().flatten().find(|item| !item.is_zero())
        };
        let memory_limit = take("mem_limit", "limits.memory").and_then(|bytes| mebibytes(bytes.int()?));
        let reserved_memory = take("mem_reservation", "reservations.memory").and_then(|bytes| mebibytes(bytes.int()?));
        let cpu_limit = take("cpus", "limits.cpus").and_then(|cpus| cores(&cpus));
        let pids_limit = take("pids_limit", "limits.pids").and_then(|pids| pids.int()).filter(|pids| *pids > 0);
        let reserved_cpu = draft.keys.take("deploy.resources.reservations.cpus").and_then(|cpus| cores(&cpus));

        draft.set("memory_hard_limit", memory_limit.unwrap_or(-1));
        if let Some(cores) = cpu_limit {
            draft.set("cpus", json!(cores));
        }
        if let Some(pids) = pids_limit {
            draft.set("pids_limit", pids);
        }
        draft.task.resources = Some(Resources {
            cpu: reserved_cpu.and_then(|cores| whole((cores * f64::from(MHZ_OF_CORE)).ceil())).unwrap_or(DEFAULT_MHZ),
            memory_mb: reserved_memory.unwrap_or(DEFAULT_MIB).min(memory_limit.unwrap_or(i64::MAX)),
            devices: self.gpus(draft),
            ..Resources::default()
        });
    }

    fn gpus(&mut self, draft: &mut Draft<'_>) -> Vec<RequestedDevice> {
        let mut devices = Vec::new();
        for key in ["gpus", "deploy.resources.reservations.devices"] {
            for request in draft.keys.take(key).unwrap_or_default().list() {
                let is_gpu = key == "gpus" || request.list_at("capabilities").iter().any(|kind| kind.text() == "gpu");
                if !is_gpu || !["", "nvidia"].contains(&request.text_at("driver")) || request.get("options").is_some() {
                    self.report.refuse(key, request.place, "the scheduler knows only GPUs of NVIDIA, without options");
                    continue;
                }
                let named = i64::try_from(request.list_at("device_ids").len()).unwrap_or(1);
                let count = request.get("count").and_then(Item::int).unwrap_or(named);
                if named > 0 {
                    self.report.warn(key, request.place, "the scheduler chooses the GPUs, whatever `device_ids` says");
                } else if count < 0 {
                    self.report.warn(key, request.place, "the service gets one GPU: for more, write a `count`");
                }
                devices.push(RequestedDevice {
                    name: "nvidia/gpu".to_owned(),
                    count: count.max(1),
                    ..Default::default()
                });
            }
        }
        devices
    }
}

fn cores(cpus: &Item) -> Option<f64> {
    if let Value::Float(cores) = cpus.value { Some(cores).filter(|cores| *cores > 0.0) } else { None }
}
