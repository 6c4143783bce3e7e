"""Three machines on a switch. Each has an agent that is server, client and ingress, disks of its own, and a clock."""

import base64
import glob
import json
import os
import signal
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

# The switch is also the machine of the git server and of the notifier's receiver.
SWITCH = "10.61.9.100"

IMAGE = "faults/busybox:1"

AGENT = """
server {{
  enabled          = true
  bootstrap_expect = 3
  encrypt          = "{secret}"
  raft_multiplier  = 5
  server_join {{ retry_join = ["10.61.9.1", "10.61.9.2", "10.61.9.3"] }}
  backup {{
    interval  = "30s"
    directory = "{shared}/backups"
  }}
}}
client {{
  enabled           = true
  network_interface = "lan"
  cgroup_parent     = "{shared.name}-{name}"
  cpu_total_compute = 4000
  meta {{ rack = "a" }}
  host_volume "uploads" {{ path = "{own}/uploads" }}
}}
plugin "raw_exec" {{
  config {{ enabled = true }}
}}
plugin "docker" {{
  config {{ endpoint = "unix://{own}/docker.sock" }}
}}
ingress {{
  entrypoint "web" {{ address = ":80" }}
  entrypoint "websecure" {{
    address = ":443"
    tls     = true
  }}
}}
"""


def shell(script: str) -> str:
    done = subprocess.run(["bash", "-ec", script], capture_output=True, text=True)
    if done.returncode != 0:
        raise RuntimeError(f"{script}: {done.stderr.strip()}")
    return done.stdout.strip()


def eventually(what: str, attempt: Callable[[], Any], seconds: float = 120, pause: float = 1) -> Any:
    """The first result that is true. An attempt may fail with an error."""
    deadline = time.monotonic() + seconds
    while True:
        try:
            if result := attempt():
                return result
            failure: object = result
        except (OSError, RuntimeError, subprocess.TimeoutExpired) as error:
            failure = error
        if time.monotonic() > deadline:
            raise RuntimeError(f"timed out waiting until {what}: {failure}")
        time.sleep(pause)


class Machine:
    def __init__(self, shared: Path, number: int, secret: str) -> None:
        self.shared = shared
        self.name = f"n{number}"
        self.ip = f"10.61.9.{number}"
        self.dir = shared / self.name
        self.enter = ["nsenter", f"--net=/run/netns/{self.name}"]
        # Whether commands may be sent to it.
        self.is_usable = True
        shell(f"""
            ip netns add {self.name}
            ip link add {self.name} up master switch type veth peer name lan netns {self.name}
            ip -n {self.name} -batch - <<< 'address add {self.ip}/24 dev lan
                link set lan up
                link set lo up
                route add default via {SWITCH}'
            for disk in data data/server uploads; do
                mkdir -p {self.dir}/$disk
                mount -t tmpfs -o size=1g,nr_inodes=5000,mode=755 disk {self.dir}/$disk
            done""")
        (self.dir / "agent.hcl").write_text(AGENT.format(secret=secret, shared=shared, own=self.dir, name=self.name))
        self.set_clock("+0")

    def set_clock(self, offset: str) -> None:
        """In the syntax of libfaketime."""
        (self.dir / "clock.new").write_text(offset)
        (self.dir / "clock.new").rename(self.dir / "clock")

    def start(self) -> None:
        environment = {
            "PATH": os.environ["PATH"],
            "LD_PRELOAD": glob.glob("/usr/lib/*/faketime/libfaketimeMT.so.1")[0],
            "FAKETIME_TIMESTAMP_FILE": str(self.dir / "clock"),
            "FAKETIME_CACHE_DURATION": "1",
            "FAKETIME_DONT_FAKE_MONOTONIC": "1",
            "FAKETIME_DISABLE_SHM": "1",
            "NO_FAKE_STAT": "1",
        }
        flags = [f"-config={self.dir}/agent.hcl", f"-data-dir={self.dir}/data", f"-node={self.name}"]
        with open(self.dir / "agent.log", "a") as log:
            command = [*self.enter, str(self.shared / "orch"), "agent", *flags]
            self.agent = subprocess.Popen(command, env=environment, stdout=log, stderr=log)
        self.is_usable = True

    def stop(self, how: signal.Signals) -> None:
        self.is_usable = False
        self.agent.send_signal(how)
        self.agent.wait()

    def start_engine(self) -> None:
        flags = [f"--{flag}={self.dir}/docker-{flag}" for flag in ("data-root", "exec-root", "pidfile")]
        flags += [f"--host=unix://{self.dir}/docker.sock", f"--cgroup-parent=/{self.shared.name}-docker"]
        with open(self.dir / "docker.log", "a") as log:
            command = [*self.enter, "dockerd", *flags, "--bridge=none", "--iptables=false"]
            self.engine = subprocess.Popen(command, stdout=log, stderr=log)
        eventually("the engine has the image", self.import_image)

    def import_image(self) -> str:
        return shell(f"tar -c -C /usr/bin busybox | docker -H unix://{self.dir}/docker.sock import - {IMAGE}")

    def shell(self, script: str) -> str:
        return shell(f"{' '.join(self.enter)} {script}")


class Cluster:
    def __init__(self, directory: Path, more_config: str) -> None:
        self.dir = directory
        shell(f"ip link set lo up; ip link add switch up type bridge; ip address add {SWITCH}/24 dev switch")
        secret = base64.b64encode(os.urandom(32)).decode()
        self.machines = [Machine(directory, number, secret) for number in (1, 2, 3)]
        for machine in self.machines:
            with open(machine.dir / "agent.hcl", "a") as config:
                config.write(more_config)
            machine.start()
        eventually("all nodes are ready", lambda: [node["Status"] for node in self.api("nodes")] == ["ready"] * 3)
        self.node_ids: dict[str, str] = {node["Name"]: node["ID"] for node in self.api("nodes")}

    def orch(self, *arguments: str | Path, text: str = "") -> str:
        """Runs a command on the first machine that is well."""
        machine = next(machine for machine in self.machines if machine.is_usable)
        token = (machine.dir / "data/owner-token").read_text().strip()
        environment = {"PATH": os.environ["PATH"], "HOME": str(self.dir), "ORCH_TOKEN": token}
        command = [*machine.enter, self.dir / "orch", *arguments]
        done = subprocess.run(command, input=text, env=environment, capture_output=True, text=True, timeout=300)
        if done.returncode != 0:
            raise RuntimeError(f"orch {' '.join(map(str, arguments))}: {done.stdout[-500:]}{done.stderr[-500:]}")
        return done.stdout

    def api(self, path: str) -> Any:
        # Like curl, the command prints the text of an error, and succeeds.
        answer = self.orch("operator", "api", f"/v1/{path}")
        try:
            return json.loads(answer)
        except ValueError:
            raise RuntimeError(f"{path}: {answer}") from None

    def leader(self) -> Machine:
        address = self.api("status/leader")
        return next(machine for machine in self.machines if address.startswith(f"{machine.ip}:"))

    def follower(self) -> Machine:
        leader = self.leader()
        return next(machine for machine in reversed(self.machines) if machine is not leader)

    def machine_of(self, job: str) -> Machine:
        name = next(alloc["NodeName"] for alloc in self.api(f"job/{job}/allocations") if alloc["ClientStatus"] == "running")
        return next(machine for machine in self.machines if machine.name == name)
