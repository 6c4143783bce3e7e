//! The `connect` block: Consul's service mesh.

use orch_model::job::{
    ConsulConnect, ConsulExposeConfig, ConsulExposePath, ConsulMeshGateway, ConsulProxy, ConsulSidecarService,
    ConsulTransparentProxy, ConsulUpstream, SidecarTask,
};

use super::block;

block!(ConsulConnect {
    native: "native",
    sidecar_service: "sidecar_service",
    sidecar_task: "sidecar_task",
    gateway: "gateway"
});

block!(ConsulSidecarService {
    port: "port",
    tags: "tags",
    disable_default_tcp_check: "disable_default_tcp_check",
    meta: "meta",
    proxy: "proxy"
});

block!(SidecarTask {
    name: "name",
    driver: "driver",
    user: "user",
    kill_signal: "kill_signal",
    kill_timeout: "kill_timeout",
    shutdown_delay: "shutdown_delay",
    config: "config",
    env: "env",
    meta: "meta",
    identities: "identity",
    volume_mounts: "volume_mount",
    resources: "resources",
    log_config: "logs"
});

block!(ConsulProxy {
    local_service_address: "local_service_address",
    local_service_port: "local_service_port",
    upstreams: "upstreams",
    expose: "expose",
    transparent_proxy: "transparent_proxy",
    config: "config"
});

block!(ConsulUpstream {
    destination_name: "destination_name",
    destination_namespace: "destination_namespace",
    destination_partition: "destination_partition",
    destination_peer: "destination_peer",
    destination_type: "destination_type",
    datacenter: "datacenter",
    local_bind_address: "local_bind_address",
    local_bind_port: "local_bind_port",
    local_bind_socket_path: "local_bind_socket_path",
    local_bind_socket_mode: "local_bind_socket_mode",
    mesh_gateway: "mesh_gateway",
    config: "config"
});

block!(ConsulMeshGateway { mode: "mode" });

block!(ConsulExposeConfig { paths: "path" });

block!(ConsulExposePath {
    path: "path",
    protocol: "protocol",
    local_path_port: "local_path_port",
    listener_port: "listener_port"
});

block!(ConsulTransparentProxy {
    uid: "uid",
    outbound_port: "outbound_port",
    exclude_inbound_ports: "exclude_inbound_ports",
    exclude_outbound_ports: "exclude_outbound_ports",
    exclude_outbound_cidrs: "exclude_outbound_cidrs",
    exclude_uids: "exclude_uids",
    no_dns: "no_dns"
});
