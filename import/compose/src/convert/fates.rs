//! What becomes of each key. The table decides about the keys that the translation leaves in the tree, and makes the manual's page.

use orch_import::Fate::{self, NoEffect, Refused, Translated, Warned};

/// Keys, separated by spaces; their fate; and what they become, or the reason. A key is a path without the names that users
/// choose: `networks.aliases`. It covers the keys below it that have no row.
#[rustfmt::skip]
pub(crate) const ROWS: &[(&str, Fate, &str)] = &[
    ("image", Translated, "`image`. For Podman, a name without a registry gets `docker.io/`"),
    ("build", Translated, "`up` builds the image with the engine's own command, and names it `PROJECT-SERVICE`, with the tag `in-NAMESPACE` outside the default namespace. With an `image`, it first tries to pull that. The job names the image by a further tag with its ID, so that a rollback finds it"),
    ("pull_policy", Translated, "`always` is `force_pull`. Otherwise an image is pulled only if the node lacks it, also with the tag `latest`"),
    ("command entrypoint working_dir user", Translated, "`args`, `entrypoint`, `work_dir`, `user`. A command that is one text is split into words, without a shell"),
    ("environment env_file", Translated, "`env`"),
    ("container_name links networks.aliases", Translated, "Further `service` blocks, so that these names resolve too. Containers keep the names that orch gives them"),
    ("hostname domainname", Translated, "`hostname` in `network`. The host name resolves too, unless it has a dot"),
    ("networks networks.name networks.external", Translated, "The [scopes](mesh-names.md#scopes) of the service, with Compose's names for the networks. Projects meet in a network of the same name"),
    ("network_mode", Translated, "`host`, `none` and `bridge` are those modes. `service:NAME` makes a second task in the group of that service. Others are refused"),
    ("ports ports.name", Translated, "`port` blocks, each for TCP and UDP. Without an address, a port is open at all IPv4 addresses of its node"),
    ("dns dns_search dns_opt extra_hosts", Translated, "`dns_servers`, `dns_search_domains`, `dns_options`, `extra_hosts`. In the mesh, the first three are not used, because services would not find each other"),
    ("depends_on", Translated, "[`depends_on`](dependencies.md). A service that has completed runs again only when it changes, after `down`, or with `--force-recreate`. `required: false` gets a warning: the service waits all the same"),
    ("healthcheck", Translated, "A `check` of the type `exec`. `start_period` lengthens the `healthy_deadline`"),
    ("restart deploy.restart_policy", Translated, "`restart`. Without the key, a container is restarted after a failure, unless another service waits for its completion"),
    ("stop_signal stop_grace_period", Translated, "`kill_signal`, `kill_timeout`. A node waits for at most its `max_kill_timeout`, by default 30 seconds"),
    ("volumes volumes.name volumes.external", Translated, "A named volume is a [host volume](volumes.md) with Compose's name for it, which begins with the image's files. So is a volume without a name, and each `VOLUME` of the image, unless the service may run twice; `down` removes those. Other kinds are `mount` blocks"),
    ("volumes.driver volumes.driver_opts", Translated, "With the type `nfs` or `cifs`, a [share](csi.md#nfs-and-smb). With `o: bind`, a registered host volume. Others are refused"),
    ("secrets", Translated, "Items of the variable `nomad/jobs/PROJECT/SERVICE`, which templates put in place. A change is rolled out. They must be text. Write those of `external` secrets yourself"),
    ("configs", Translated, "Templates with the text of the file. An `external` config is an item of the variable, like a secret"),
    ("labels label_file deploy.labels", Translated, "`labels`. Those for Traefik also become the service's tags, and so routes of the [ingress](ingress.md)"),
    ("scale deploy.replicas", Translated, "`count`"),
    ("deploy.mode", Translated, "A `global` service is a group of the system job `PROJECT-global`. Swarm's jobs are refused"),
    ("deploy.placement", Translated, "`constraint` and `spread`. `node.labels.KEY` is the node's `meta.KEY`. New volumes of the service go to a node that meets the constraints"),
    ("deploy.update_config", Translated, "`update`. `start-first` makes canaries that are promoted by themselves, and `rollback` is `auto_revert`"),
    ("mem_limit cpus pids_limit deploy.resources.limits", Translated, "`memory_hard_limit`, `cpus`, `pids_limit`. Without them, there is no limit"),
    ("mem_reservation deploy.resources.reservations", Translated, "`resources`, with 1,000 MHz for a core. Without them, a service reserves 50 MHz and 64 MiB"),
    ("gpus deploy.resources.reservations.devices", Translated, "A [`device`](devices.md). `all` becomes one GPU"),
    ("cap_add cap_drop cgroup cpuset devices group_add init ipc logging oom_score_adj pid platform privileged read_only runtime security_opt shm_size stdin_open storage_opt sysctls tmpfs tty ulimits userns_mode uts", Translated, "The [driver's options](drivers.md#docker). The node must allow privileges and further capabilities. Options that `podman` lacks are refused there"),
    ("profiles extends", Translated, "They are applied when the files are loaded"),

    ("expose", NoEffect, "In the mesh, all ports are reachable"),
    ("ports.mode ports.app_protocol", NoEffect, "A port is open on the node that runs its service"),
    ("networks.attachable networks.enable_ipv4 networks.priority networks.gw_priority networks.labels volumes.labels volumes.volume.labels secrets.labels configs.labels", NoEffect, "They concern objects of the engine that do not exist here"),
    ("volumes.consistency", NoEffect, "It is for macOS"),
    ("deploy.endpoint_mode", NoEffect, "Each service has an address, and `tasks.NAME` lists its instances"),

    ("attach", Warned, "`up` shows the logs of all services"),
    ("annotations", Warned, "the container gets no annotations"),
    ("develop", Warned, "orch watches no files"),
    ("depends_on.restart", Warned, "a service is not restarted when its dependency is"),
    ("healthcheck.start_interval", Warned, "checks run at their `interval` from the start on"),
    ("pull_refresh_after", Warned, "images are not pulled by a schedule"),
    ("build.provenance build.sbom build.isolation build.ulimits build.platforms build.privileged", Warned, "`up` does not pass it to the build"),
    ("blkio_config cgroup_parent cpu_count cpu_percent cpu_period cpu_quota cpu_rt_period cpu_rt_runtime cpu_shares memswap_limit mem_swappiness oom_kill_disable", Warned, "orch does not tune this"),
    ("deploy.rollback_config deploy.update_config.max_failure_ratio deploy.restart_policy.window", Warned, "orch has no such setting"),
    ("networks.enable_ipv6 networks.ipam networks.driver_opts networks.interface_name networks.link_local_ips networks.mac_address mac_address", Warned, "the mesh chooses interfaces and addresses"),
    ("volumes.bind.selinux", Warned, "the files keep their labels, unless the driver's plugin has a `selinuxlabel`"),

    ("networks.internal", Refused, "every group can reach the world outside"),
    ("networks.ipv4_address networks.ipv6_address", Refused, "the mesh chooses addresses: use the name of the service"),
    ("networks.driver", Refused, "only `bridge` and `overlay` are like the mesh"),
    ("external_links", Refused, "containers outside orch have no names in the mesh"),
    ("volumes_from", Refused, "mount the same named volumes instead"),
    ("volumes.volume.subpath volumes.image volumes.bind.recursive", Refused, "the drivers cannot mount this"),
    ("pre_start post_start pre_stop", Refused, "orch runs no hooks: make it a service that another depends on"),
    ("provider models", Refused, "orch runs only containers"),
    ("use_api_socket device_cgroup_rules credential_spec isolation", Refused, "the drivers have no such option"),
    ("secrets.driver secrets.driver_opts secrets.template_driver configs.driver configs.driver_opts configs.template_driver", Refused, "orch has no drivers for secrets"),
    ("deploy.resources.reservations.generic_resources deploy.resources.limits.generic_resources deploy.resources.limits.devices deploy.resources.reservations.pids", Refused, "the scheduler knows no such resource"),
];

/// The fate of exactly this key, with its reason.
pub(crate) fn of(key: &str) -> Option<(Fate, &'static str)> {
    ROWS.iter().find(|(keys, ..)| keys.split(' ').any(|own| own == key)).map(|(_, fate, text)| (*fate, *text))
}
