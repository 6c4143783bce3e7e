//! Small valid values for tests.

use std::collections::BTreeMap;
use std::sync::Arc;

use smallvec::SmallVec;
use uuid::Uuid;

use crate::acl::{AclToken, AclTokenKind, SecretHash};
use crate::allocation::{Allocation, ClientStatus, DesiredStatus, Transition};
use crate::csi::{CsiAccess, CsiCapability, CsiVolume, NodeService, PluginReport, VolumeKey};
use crate::identity::{SigningAlgorithm, SigningKey};
use crate::ids::{AclTokenId, AllocId, EvalId, HostVolumeId, Namespace, NodeId, RootKeyId, SigningKeyId, StateIndex};
use crate::job::VolumeRequest;
use crate::job::{Job, Service, Task, TaskGroup};
use crate::keyring::{RootKey, RootKeyState, Sealed, WrappedKey};
use crate::node::{
    ComputedClass, DeviceGroup, DeviceInstance, DriverInfo, Eligibility, Node, NodeAddress, NodeDescription,
    NodeNetwork, NodeStatus, NodeVolume, SessionRef,
};
use crate::time::Timestamp;
use crate::units::{MebiBytes, Mhz, Usage};
use crate::volume::{HostVolume, VolumeCapability, VolumeState};

/// A service job with one group `web` of `count` instances, with one task of the mock driver.
pub fn job(id: &str, count: i64) -> Job {
    let mut task = Task { name: "app".into(), driver: "mock_driver".into(), ..Task::default() };
    task.resources = Some(crate::job::Resources { cpu: 100, memory_mb: 100, ..Default::default() });
    let group = TaskGroup { name: "web".into(), count, tasks: vec![task], ..TaskGroup::default() };
    let mut job = Job {
        id: id.into(),
        name: id.into(),
        namespace: "default".into(),
        r#type: "service".into(),
        priority: 50,
        datacenters: vec!["*".into()],
        node_pool: "default".into(),
        task_groups: vec![group].into(),
        ..Job::default()
    };
    job.region = "global".into();
    job
}

/// A service whose `transparent_proxy` gives its group an address in the mesh.
pub fn mesh_service(name: &str) -> Service {
    let mut service = Service { name: name.into(), ..Service::default() };
    let sidecar = service.connect.get_or_insert_default().sidecar_service.get_or_insert_default();
    sidecar.proxy.get_or_insert_default().transparent_proxy = Some(Default::default());
    service
}

/// A root key that nothing can open.
pub fn root_key(id: RootKeyId, state: RootKeyState) -> RootKey {
    RootKey {
        id,
        state,
        wrapped: vec![WrappedKey { wrapped_by: "kek".into(), bytes: [1, 2, 3].into() }],
        created: Timestamp(1_000_000_000),
        publish_at: None,
        create_index: StateIndex(0),
        modify_index: StateIndex(0),
    }
}

/// A key for identities whose private half nothing can open.
pub fn signing_key(id: SigningKeyId, algorithm: SigningAlgorithm) -> SigningKey {
    SigningKey {
        id,
        algorithm,
        public: [1; 32].into(),
        private: Sealed { key_id: RootKeyId::default(), bytes: [2].into() },
        created: Timestamp(1_000_000_000),
        create_index: StateIndex(0),
    }
}

/// A client token whose secret nothing can open. Its IDs are derived from `number`.
pub fn acl_token(number: u8) -> AclToken {
    AclToken {
        accessor: AclTokenId::from_uuid(Uuid::from_u128(number.into())),
        secret_hash: SecretHash([number; 32]),
        secret: Sealed { key_id: RootKeyId::default(), bytes: [number].into() },
        name: format!("token {number}"),
        kind: AclTokenKind::Client,
        policies: Vec::new(),
        roles: Vec::new(),
        global: false,
        created: Timestamp(1_000_000_000),
        expires: None,
        create_index: StateIndex(0),
        modify_index: StateIndex(0),
    }
}

/// A pending allocation of the first group of `job`, instance 0, on node 1. Its id is derived from `number`.
pub fn alloc(number: u128, job: &Arc<Job>) -> Allocation {
    Allocation {
        id: AllocId::from_uuid(Uuid::from_u128(number)),
        job: Arc::clone(job),
        group: 0,
        index: 0,
        node_id: node(1).id,
        eval_id: EvalId::default(),
        placed_by: None,
        usage: Usage { cpu: Mhz(100), memory: MebiBytes(100), disk: MebiBytes(300) },
        ports: SmallVec::new(),
        cores: SmallVec::new(),
        devices: Arc::default(),
        oversubscribed: false,
        desired: DesiredStatus::Run,
        stop_reason: None,
        handed_over: false,
        transition: Transition::default(),
        client_status: ClientStatus::Pending,
        tasks: Arc::default(),
        services: None,
        mesh_ip: None,
        services_index: StateIndex(0),
        previous: None,
        next: None,
        inherits: None,
        preemption: None,
        deployment_id: None,
        canary: false,
        health: None,
        reschedules: Arc::default(),
        followup_eval: None,
        scores: Arc::default(),
        create_index: StateIndex(0),
        modify_index: StateIndex(0),
        alloc_modify_index: StateIndex(0),
        create_time: Timestamp::NONE,
        modify_time: Timestamp::NONE,
    }
}

/// A ready volume of node 1 with the default capability. Its id is derived from `number`.
pub fn host_volume(number: u128, name: &str) -> HostVolume {
    HostVolume {
        id: HostVolumeId::from_uuid(Uuid::from_u128(number)),
        name: name.into(),
        namespace: Namespace::DEFAULT.into(),
        plugin_id: HostVolume::MKDIR.into(),
        node_pool: "default".into(),
        node_id: node(1).id,
        constraints: Vec::new(),
        capabilities: vec![VolumeCapability::default()],
        capacity_min: 0,
        capacity_max: 0,
        capacity: 0,
        parameters: BTreeMap::new(),
        host_path: format!("/volumes/{name}"),
        state: VolumeState::Ready,
        deleting: false,
        mobility: crate::volume::Mobility::default(),
        create_index: StateIndex(0),
        modify_index: StateIndex(0),
        create_time: Timestamp::NONE,
        modify_time: Timestamp::NONE,
    }
}

/// A volume of the plugin `disks` that offers one access mode, and that a controller attaches.
pub fn csi_volume(id: &str, access: CsiAccess) -> CsiVolume {
    CsiVolume {
        key: VolumeKey::new(&Namespace::DEFAULT.into(), id),
        plugin_id: "disks".into(),
        plugin_namespace: Namespace::DEFAULT.into(),
        external_id: format!("vol-{id}"),
        needs_attaching: true,
        capabilities: vec![CsiCapability { access, ..CsiCapability::default() }],
        ..CsiVolume::default()
    }
}

/// A group's request to write to a CSI volume.
pub fn csi_request(source: &str, access: CsiAccess) -> VolumeRequest {
    VolumeRequest {
        name: source.into(),
        r#type: "csi".into(),
        source: source.into(),
        access_mode: access.as_str().into(),
        attachment_mode: "file-system".into(),
        ..VolumeRequest::default()
    }
}

/// The healthy node plugin `disks`, which calls its node `external_id`.
pub fn csi_plugin(external_id: &str) -> PluginReport {
    let node = NodeService { id: external_id.into(), ..NodeService::default() };
    PluginReport { id: "disks".into(), healthy: true, node, ..PluginReport::default() }
}

/// Builds a ready node. Its name, id and address are derived from `number`.
pub fn node(number: u32) -> NodeBuilder {
    let mut described = NodeDescription {
        name: format!("node-{number}"),
        datacenter: "dc1".into(),
        node_pool: "default".into(),
        version: "0.4.0".into(),
        ..NodeDescription::default()
    };
    described.attributes.insert("kernel.name".into(), "linux".into());
    described.resources.cpu = Mhz(4000);
    described.resources.total_cores = 4;
    described.resources.memory = MebiBytes(8192);
    described.resources.disk = MebiBytes(100_000);
    described.resources.networks = vec![NodeNetwork {
        mode: "host".into(),
        device: "eth0".into(),
        addresses: vec![NodeAddress {
            alias: "default".into(),
            address: format!("10.{}.{}.{}", number >> 16 & 255, number >> 8 & 255, number & 255),
            ..NodeAddress::default()
        }],
        ..NodeNetwork::default()
    }];
    described
        .drivers
        .insert("mock_driver".into(), DriverInfo { detected: true, healthy: true, ..DriverInfo::default() });
    NodeBuilder { id: NodeId::from_uuid(Uuid::from_u128(u128::from(number) + 1)), described, status: NodeStatus::Ready }
}

/// Builder of a [`Node`].
#[derive(Debug, Clone)]
pub struct NodeBuilder {
    id: NodeId,
    described: NodeDescription,
    status: NodeStatus,
}

impl NodeBuilder {
    #[must_use]
    pub fn described(mut self, described: NodeDescription) -> Self {
        self.described = described;
        self
    }

    /// Sets the CPU in MHz and the memory in MiB.
    #[must_use]
    pub fn size(mut self, cpu: u32, memory: u64) -> Self {
        self.described.resources.cpu = Mhz(cpu);
        self.described.resources.memory = MebiBytes(memory);
        self
    }

    #[must_use]
    pub fn datacenter(mut self, name: &str) -> Self {
        self.described.datacenter = name.into();
        self
    }

    #[must_use]
    pub fn attribute(mut self, key: &str, value: &str) -> Self {
        self.described.attributes.insert(key.into(), value.into());
        self
    }

    #[must_use]
    pub fn meta(mut self, key: &str, value: &str) -> Self {
        self.described.meta.insert(key.into(), value.into());
        self
    }

    /// Adds a host volume from the agent's configuration.
    #[must_use]
    pub fn host_volume(mut self, name: &str, read_only: bool) -> Self {
        let volume = NodeVolume { path: format!("/srv/{name}"), read_only, id: None };
        self.described.host_volumes.insert(name.into(), volume);
        self
    }

    /// Adds healthy devices of a model, such as `nvidia/gpu/T4`, with the ids `0`, `1` ..
    #[must_use]
    pub fn devices(mut self, model: &str, count: usize, attributes: &[(&str, &str)]) -> Self {
        let instance = |id: usize| DeviceInstance { id: id.to_string(), healthy: true, ..DeviceInstance::default() };
        self.described.resources.devices.push(DeviceGroup {
            model: model.parse().expect("a test names vendor, type and model"),
            attributes: attributes.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect(),
            instances: (0..count).map(instance).collect(),
        });
        self
    }

    /// Adds the plugin of [`csi_volume`].
    #[must_use]
    pub fn csi_plugin(mut self) -> Self {
        self.described.csi_plugins.push(csi_plugin(&self.described.name));
        self
    }

    #[must_use]
    pub fn status(mut self, status: NodeStatus) -> Self {
        self.status = status;
        self
    }

    /// The description that the client of the node would send.
    pub fn description(self) -> NodeDescription {
        self.described
    }

    pub fn build(self) -> Node {
        Node {
            id: self.id,
            computed_class: ComputedClass::of(&self.described),
            described: Arc::new(self.described),
            status: self.status,
            status_description: String::new(),
            status_updated_at: Timestamp::NONE,
            given_up: false,
            drain: None,
            last_drain: None,
            eligibility: Eligibility::Eligible,
            session: SessionRef::default(),
            events: Vec::new(),
            last_missed_heartbeat: StateIndex(0),
            last_alloc_update: StateIndex(0),
            eligible_since: StateIndex::default(),
            create_index: StateIndex(0),
            modify_index: StateIndex(0),
        }
    }
}

/// A notifier of the namespace `default` with the default delay, whose URL cannot be decrypted.
pub fn notifier(name: &str) -> crate::notify::Notifier {
    use crate::notify::{DEFAULT_DELAY, Notifier, NotifierFormat, NotifierKey, NotifierScope, NotifierSettings};
    let settings = NotifierSettings {
        url: Sealed { key_id: RootKeyId::default(), bytes: [3].into() },
        origin: "https://chat.test".to_owned(),
        format: NotifierFormat::Json,
        scope: NotifierScope::Namespace,
        delay: DEFAULT_DELAY,
        link: "https://orch.test".to_owned(),
        is_of_operator: true,
        labels: Default::default(),
    };
    Notifier {
        key: NotifierKey { namespace: "default".into(), name: name.to_owned() },
        settings,
        muted_until: Timestamp::NONE,
        alerts: std::collections::BTreeMap::new(),
        failure: None,
        delivered_at: Timestamp::NONE,
        configured: StateIndex(1),
        create_index: StateIndex(1),
    }
}
