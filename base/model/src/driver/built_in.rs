//! The descriptions of the drivers that are part of orch.

use super::{Description, Isolation, Program, Trait, requests};

/// All built-in drivers, sorted by name.
pub const BUILT_IN: &[Description] = &[AGENT_UPGRADE, DOCKER, EXEC, JAVA, MOCK, PODMAN, QEMU, RAW_EXEC, WASM];

/// Replaces the binary of the agent.
pub const AGENT_UPGRADE: Description = Description {
    options: &["version", "sha256", "signature", "allow_downgrade", "min_uptime"],
    traits: &[Trait::ReplacesAgent],
    ..Description::new("agent_upgrade", Isolation::None)
};

/// Runs containers of a Docker engine.
pub const DOCKER: Description = Description {
    options: &[
        "advertise_ipv6_address",
        "args",
        "auth",
        "auth_soft_fail",
        "cap_add",
        "cap_drop",
        "cgroupns",
        "command",
        "container_exists_attempts",
        "cpu_cfs_period",
        "cpu_hard_limit",
        "cpus",
        "cpuset_cpus",
        "devices",
        "dns_options",
        "dns_search_domains",
        "dns_servers",
        "entrypoint",
        "extra_hosts",
        "force_pull",
        "group_add",
        "healthchecks",
        "hostname",
        "image",
        "image_pull_timeout",
        "init",
        "interactive",
        "ipc_mode",
        "ipv4_address",
        "ipv6_address",
        "isolation",
        "labels",
        "load",
        "logging",
        "mac_address",
        "memory_hard_limit",
        "mount",
        "mount_task_dirs",
        "mounts",
        "network_aliases",
        "network_mode",
        "oom_score_adj",
        "pid_mode",
        "pids_limit",
        "platform",
        "port_map",
        "ports",
        "privileged",
        "pull_latest",
        "readonly_rootfs",
        "runtime",
        "security_opt",
        "shm_size",
        "storage_opt",
        "sysctl",
        "tmpfs",
        "tty",
        "ulimit",
        "userns_mode",
        "uts_mode",
        "volume_driver",
        "volumes",
        "work_dir",
    ],
    required_option: Some("image"),
    program: Some(Program::Image("image")),
    traits: &[
        Trait::RunsHealthCheckOfImage,
        Trait::PublishesPortsOfTask,
        Trait::ProxiesPublishedPorts,
        Trait::JoinsNetworkOfContainer,
        Trait::LogsOnlyUtf8,
    ],
    recent_options: &["cpus", "mount_task_dirs", "pull_latest", "tmpfs"],
    requests: requests::of_docker,
    ..Description::new("docker", Isolation::Container)
};

/// Runs programs in a sandbox.
pub const EXEC: Description = Description {
    options: &[
        "command",
        "args",
        "image",
        "pid_mode",
        "ipc_mode",
        "cap_add",
        "cap_drop",
        "work_dir",
        "pids_limit",
        "cpu_hard_limit",
        "oom_score_adj",
    ],
    required_option: Some("command"),
    program: Some(Program::Command("command")),
    requests: requests::of_sandbox,
    ..Description::new("exec", Isolation::Sandbox)
};

/// Runs the JVM of the node in the sandbox of [`EXEC`].
pub const JAVA: Description = Description {
    options: &[
        "jar_path",
        "class",
        "class_path",
        "jvm_options",
        "args",
        "pid_mode",
        "ipc_mode",
        "cap_add",
        "cap_drop",
        "work_dir",
    ],
    requests: requests::of_sandbox,
    ..Description::new("java", Isolation::Sandbox)
};

/// Pretends to run tasks, for tests.
pub const MOCK: Description = Description {
    options: &[
        "run_for",
        "exit_code",
        "exit_signal",
        "exit_err_msg",
        "start_error",
        "start_error_recoverable",
        "start_block_for",
        "kill_after",
        "signal_error",
        "stdout_string",
        "stdout_repeat",
        "stdout_repeat_duration",
        "stderr_string",
        "stderr_repeat",
        "stderr_repeat_duration",
        "exec_command",
    ],
    ..Description::new("mock_driver", Isolation::None)
};

/// Runs containers of Podman.
pub const PODMAN: Description = Description {
    options: &[
        "apparmor_profile",
        "arch",
        "args",
        "auth",
        "auth_soft_fail",
        "cap_add",
        "cap_drop",
        "command",
        "cpu_cfs_period",
        "cpu_hard_limit",
        "cpus",
        "devices",
        "entrypoint",
        "extra_hosts",
        "force_pull",
        "group_add",
        "hostname",
        "image",
        "image_pull_timeout",
        "init",
        "init_path",
        "interactive",
        "ipc_mode",
        "ipv4_address",
        "ipv6_address",
        "labels",
        "logging",
        "memory_hard_limit",
        "memory_reservation",
        "memory_swap",
        "memory_swappiness",
        "mount",
        "mount_task_dirs",
        "network_mode",
        "oom_score_adj",
        "os",
        "pids_limit",
        "port_map",
        "ports",
        "privileged",
        "readonly_rootfs",
        "security_opt",
        "selinux_opts",
        "shm_size",
        "socket",
        "static_ips",
        "static_macs",
        "sysctl",
        "tmpfs",
        "tty",
        "ulimit",
        "userns",
        "variant",
        "volumes",
        "working_dir",
    ],
    required_option: Some("image"),
    program: Some(Program::Image("image")),
    recent_options: &["cpus", "group_add", "interactive", "memory_hard_limit", "mount", "mount_task_dirs"],
    requests: requests::of_podman,
    ..Description::new("podman", Isolation::Container)
};

/// Runs virtual machines.
pub const QEMU: Description = Description {
    options: &[
        "image_path",
        "emulator",
        "machine_type",
        "accelerator",
        "drive_interface",
        "graceful_shutdown",
        "guest_agent",
        "port_map",
        "args",
    ],
    required_option: Some("image_path"),
    program: Some(Program::Image("image_path")),
    ..Description::new("qemu", Isolation::Emulator)
};

/// Runs programs of the node as they are.
pub const RAW_EXEC: Description = Description {
    options: &[
        "command",
        "args",
        "work_dir",
        "cgroup_v2_override",
        "cgroup_v1_override",
        "oom_score_adj",
        "denied_envvars",
    ],
    required_option: Some("command"),
    program: Some(Program::Command("command")),
    ..Description::new("raw_exec", Isolation::None)
};

/// Runs WebAssembly.
pub const WASM: Description = Description {
    options: &[
        "module",
        "args",
        "dirs",
        "port",
        "max_concurrency",
        "max_request_memory",
        "requests_per_instance",
        "timeout",
        "fuel",
        "allowed_hosts",
        "ca_file",
        "cpu_hard_limit",
    ],
    recent_options: &["ca_file", "max_request_memory", "requests_per_instance"],
    required_option: Some("module"),
    ..Description::new("wasm", Isolation::Wasm)
};
