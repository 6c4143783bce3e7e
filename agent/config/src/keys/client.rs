//! Keys of the `client` block.

use super::{BlockLabel, Kind, Section, SectionContents, ignored, keys, redundant, supported};

const MOUNTS: &str = "drivers mount in private namespaces, which need no such directory";
const KEEPS_TRYING: &str = "clients retry without limit";
const CHROOT: &str = "Paths of the host that tasks of the `exec` driver see, with their path in the task; default `/bin`, \
                      `/etc`, `/lib`, `/lib32`, `/lib64`, `/run/resolvconf`, `/run/systemd/resolve`, `/sbin` and `/usr`";
const DEVICE_PATHS: &str = "Device files below `/dev`, one entry for each device, required; several files of one device are \
                            separated by commas. The block's name is `vendor/type/model`: [devices](devices.md)";
const OPTIONS: &str = "Further options, most of them comma-separated lists:\
                       <br>`driver.raw_exec.enable`: `true` enables `raw_exec`\
                       <br>`driver.allowlist`: the only drivers that jobs can use\
                       <br>`driver.denylist`: drivers that jobs cannot use\
                       <br>`env.allowlist`: further variables of the agent that tasks of `exec` and `java` \
                       [inherit](templates.md), such as `SITE,APP_*`; default none, or all if `env.denylist` is set\
                       <br>`env.denylist`: variables that tasks do not inherit from the agent; default those with \
                       credentials, such as `AWS_SECRET_ACCESS_KEY`\
                       <br>`user.denylist`: users that tasks cannot run as; default `root,Administrator`\
                       <br>`user.checked_drivers`: drivers for which `user.denylist` applies; default `exec,java,qemu`";

pub(super) const SECTIONS: &[Section] = &[
    keys(
        "client",
        &[
            supported("enabled", Kind::Bool, "Run a client; default `false`, with `-dev` `true`"),
            supported(
                "state_dir",
                Kind::Text,
                "Directory of the client's state, an absolute path; default `client` in `data_dir`",
            ),
            supported(
                "alloc_dir",
                Kind::Text,
                "Directory of the allocations, an absolute path; default `alloc` in `data_dir`",
            ),
            ignored("alloc_mounts_dir", Kind::Text, MOUNTS),
            supported(
                "host_volumes_dir",
                Kind::Text,
                "Directory of volumes that `orch volume create` makes; default `host_volumes` in `data_dir`",
            ),
            supported(
                "host_volume_plugin_dir",
                Kind::Text,
                "Directory of programs that create host volumes; default `host_volume_plugins` in `data_dir`",
            ),
            supported(
                "trash_retention",
                Kind::Duration,
                "Time for which the [trash](volumes.md#the-trash) keeps deleted volumes and sticky disks; default `24h`, \
                 and `0s` keeps none",
            ),
            ignored("common_plugin_dir", Kind::Text, "plugins for secrets are not supported yet"),
            supported(
                "servers",
                Kind::List,
                "Servers to connect to, `host` or `host:port`; one of them is enough, it names the others",
            ),
            supported("node_class", Kind::Text, "Class of the node, for constraints"),
            supported("node_pool", Kind::Text, "Pool of the node; default `default`"),
            supported("options", Kind::Map, OPTIONS),
            supported("meta", Kind::Map, "Metadata of the node, for constraints such as `${meta.rack}`"),
            supported("chroot_env", Kind::Map, CHROOT),
            supported(
                "network_interface",
                Kind::Text,
                "Interface for the ports of tasks; default that of the default route, or loopback if `bind_addr` is",
            ),
            supported(
                "preferred_address_family",
                Kind::Text,
                "With `ipv6`, allocations get the IPv6 address of this interface; default `ipv4`",
            ),
            supported("network_speed", Kind::Int, "Speed of this interface in Mbit/s; default as detected"),
            supported("cpu_total_compute", Kind::Int, "CPU capacity of the node in MHz; default as detected"),
            ignored("cpu_disable_dmidecode", Kind::Bool, "DMI tables are never read"),
            supported("memory_total_mb", Kind::Int, "Memory of the node in MiB; default as detected"),
            supported("disk_total_mb", Kind::Int, "Size of the node's disk in MiB; default as detected"),
            supported("disk_free_mb", Kind::Int, "Disk space for allocations in MiB; default the free space"),
            supported("reservable_cores", Kind::Text, "Cores that tasks can reserve, such as `0-3,8`; default all"),
            supported("max_kill_timeout", Kind::Duration, "Upper limit for the `kill_timeout` of tasks; default `30s`"),
            ignored("client_min_port", Kind::Int, "there are no plugin processes that need ports"),
            ignored("client_max_port", Kind::Int, "there are no plugin processes that need ports"),
            supported("min_dynamic_port", Kind::Int, "First port of the range for dynamic ports; default `20000`"),
            supported("max_dynamic_port", Kind::Int, "Last port of the range for dynamic ports; default `32000`"),
            supported(
                "gc_interval",
                Kind::Duration,
                "Interval of removing ended allocations; default `1m`, with `-dev` `10m`",
            ),
            supported(
                "gc_parallel_destroys",
                Kind::Int,
                "Number of ended allocations that are removed at a time; default `2`",
            ),
            supported(
                "gc_disk_usage_threshold",
                Kind::Float,
                "Disk usage in percent above which ended allocations are removed; default `80`, with `-dev` `99`",
            ),
            supported(
                "gc_inode_usage_threshold",
                Kind::Float,
                "Inode usage in percent above which ended allocations are removed; default `70`, with `-dev` `99`",
            ),
            supported(
                "gc_max_allocs",
                Kind::Int,
                "Number of allocations on disk above which ended ones are removed; default `50`",
            ),
            supported(
                "log_retention",
                Kind::Duration,
                "Time from the end of an allocation for which the last MiB of each task's [log](logs.md) outlives its \
                 directory; default `168h`",
            ),
            supported("log_retention_mb", Kind::Int, "Disk space for these logs; default `512`, and `0` keeps none"),
            ignored("gc_volumes_on_node_gc", Kind::Bool, "volumes of a removed node are kept until they are deleted"),
            redundant("no_host_uuid", Kind::Bool),
            supported("disable_remote_exec", Kind::Bool, "Refuse `orch alloc exec` on this node; default `false`"),
            supported(
                "cni_path",
                Kind::Text,
                "Directories of CNI plugins; default `/opt/cni/bin:/usr/lib/cni:/usr/libexec/cni`",
            ),
            supported(
                "cni_config_dir",
                Kind::Text,
                "Directory with the networks for `mode = \"cni/NAME\"`; default `/opt/cni/config`",
            ),
            supported(
                "bridge_network_name",
                Kind::Text,
                "Interface that connects groups with `bridge` networks, up to 15 characters; default `orch`. Each agent of a \
                 machine needs its own",
            ),
            supported(
                "bridge_network_subnet",
                Kind::Text,
                "Their addresses; default `172.26.64.0/20`. Each agent of a machine needs its own",
            ),
            supported(
                "bridge_network_subnet_ipv6",
                Kind::Text,
                "Their IPv6 addresses, such as `fd00:a110:c8::/64`; default none",
            ),
            supported(
                "bridge_network_routed",
                Kind::Bool,
                "Whether machines with a route reach these addresses, on all ports; default `false`",
            ),
            redundant("bridge_network_hairpin_mode", Kind::Bool),
            supported(
                "bind_wildcard_default_host_network",
                Kind::Bool,
                "Opens the [ports of bridge networks](networks.md#ports-and-addresses) at every IPv4 address; default `false`",
            ),
            supported("cgroup_parent", Kind::Text, "Control group of all tasks; default `orch.slice`"),
            ignored("nomad_service_discovery", Kind::Bool, "services can always be found"),
            supported(
                "node_max_allocs",
                Kind::Int,
                "Number of allocations that the node can run; default `0`, no limit",
            ),
            supported(
                "default_ineligible",
                Kind::Bool,
                "Register the new node as ineligible for scheduling; default `false`",
            ),
            ignored("log_file", Kind::Text, "use log_file at the top level"),
            supported(
                "offline_restart_delay",
                Kind::Duration,
                "Time without a server after a reboot until services start that another node may have taken over; \
                 default `30s`",
            ),
            supported(
                "heartbeat_interval",
                Kind::Duration,
                "Time between heartbeats on a [metered link](edge.md#data-use), from `3s` to `1h`; by default the servers \
                 set it",
            ),
            supported(
                "save_history",
                Kind::Bool,
                "Write the [history for charts](stats.md) to disk, so that it outlives the agent; default `true`, with \
                 `heartbeat_interval` `false`",
            ),
            supported(
                "offline_secrets_key_file",
                Kind::Text,
                "File with 32 or more random bytes. With it, [secrets are kept sealed on disk](edge.md#secrets) for starts \
                 without a server; default none",
            ),
            supported(
                "enforce_disk_limit",
                Kind::Bool,
                "Fail allocations that exceed their `ephemeral_disk`, instead of only reporting it; default `false`",
            ),
        ],
    ),
    keys(
        "client.server_join",
        &[
            supported("start_join", Kind::List, "The same as `client.servers`"),
            supported("retry_join", Kind::List, "The same as `client.servers`"),
            ignored("retry_interval", Kind::Duration, KEEPS_TRYING),
            ignored("retry_max", Kind::Int, KEEPS_TRYING),
        ],
    ),
    keys(
        "client.mesh",
        &[
            supported(
                "advertise",
                Kind::Text,
                "IP address, with or without a port, at which other nodes reach the [mesh](mesh.md) of this one; default the node's",
            ),
            supported("hub", Kind::Bool, "Join the connections of nodes that are both behind NAT; default `false`"),
        ],
    ),
    keys(
        "client.drain_on_shutdown",
        &[
            supported(
                "deadline",
                Kind::Duration,
                "Time for allocations to move to other nodes; then they are stopped; default `1h`",
            ),
            supported("force", Kind::Bool, "Stop all allocations at once; default `false`"),
            supported("ignore_system_jobs", Kind::Bool, "Leave allocations of system jobs running; default `false`"),
        ],
    ),
    keys(
        "client.downloads",
        &[
            supported(
                "rate",
                Kind::Bytes,
                "Bytes per second for all [downloads](edge.md#downloads) of artifacts over HTTP and S3, such as `50KB`; \
                 default no limit",
            ),
            supported(
                "window",
                Kind::Text,
                "Local time in which artifacts and images are downloaded, such as `22:00-06:00`; default always",
            ),
        ],
    ),
    keys(
        "client.reserved",
        &[
            supported("cpu", Kind::Int, "CPU capacity in MHz that tasks cannot use; default `0`"),
            supported("memory", Kind::Int, "Memory in MiB that tasks cannot use; default `0`"),
            supported("disk", Kind::Int, "Disk space in MiB that tasks cannot use; default `0`"),
            supported("cores", Kind::Text, "Cores that tasks cannot reserve, such as `0-3,8`"),
            supported("reserved_ports", Kind::Text, "Ports that jobs cannot use, such as `22,80-90`"),
        ],
    ),
    Section {
        path: "client.host_network",
        label: BlockLabel::Name,
        contents: SectionContents::Keys(&[
            supported(
                "cidr",
                Kind::Text,
                "Address range of the network, which ports in jobs choose with `host_network`; default all",
            ),
            supported("interface", Kind::Text, "Interface of the network; default all"),
            supported("reserved_ports", Kind::Text, "Ports that jobs cannot use in this network, such as `22,80-90`"),
        ]),
    },
    Section {
        path: "client.host_volume",
        label: BlockLabel::Name,
        contents: SectionContents::Keys(&[
            supported(
                "path",
                Kind::Text,
                "Directory of the volume, which jobs use by its name; an absolute path, required",
            ),
            supported("read_only", Kind::Bool, "Whether tasks can only read it; default `false`"),
        ]),
    },
    Section {
        path: "client.device",
        label: BlockLabel::Name,
        contents: SectionContents::Keys(&[
            supported("paths", Kind::List, DEVICE_PATHS),
            supported(
                "attributes",
                Kind::Map,
                "Properties for constraints such as `${device.attr.memory}`; numbers can have a unit: `16 GiB`",
            ),
        ]),
    },
];
