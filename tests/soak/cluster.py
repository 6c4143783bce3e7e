"""A secured cluster of three servers, of which the first is also a node with an ingress. A fourth server is another region."""

import base64
import json
import os
import subprocess
import time
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any

INGRESS = "http://127.0.0.1:8080"

IMAGE = "soak/busybox:1"

SERVER = """
acl {{ enabled = true }}
telemetry {{ prometheus_metrics = true }}
server {{
  enabled                 = true
  bootstrap_expect        = 3
  encrypt                 = "{secret}"
  raft_multiplier         = 5
  heartbeat_grace         = "60s"
  job_gc_interval         = "10s"
  job_gc_threshold        = "10s"
  eval_gc_threshold       = "10s"
  batch_eval_gc_threshold = "10s"
  deployment_gc_threshold = "10s"
  acl_token_gc_threshold  = "10s"
  server_join {{ retry_join = ["127.0.0.1", "127.0.0.2", "127.0.0.3"] }}
}}
"""

EAST = """
region = "east"
server {
  enabled          = true
  bootstrap_expect = 1
}
"""

NODE = """
client {{
  enabled           = true
  network_interface = "lan"
  cgroup_parent     = "{cgroup}"
  cpu_total_compute = 20000
  gc_interval       = "5s"
  trash_retention   = "10s"
  log_retention     = "10s"
}}
plugin "raw_exec" {{
  config {{ enabled = true }}
}}
ingress {{
  entrypoint "web" {{ address = "127.0.0.1:8080" }}
}}
"""


def eventually(what: str, attempt: Callable[[], Any], seconds: float = 120) -> Any:
    """The first result that is true. An attempt may fail with an error."""
    deadline = time.monotonic() + seconds
    while True:
        try:
            if result := attempt():
                return result
            failure: object = result
        except (OSError, RuntimeError) as error:
            failure = error
        if time.monotonic() > deadline:
            raise RuntimeError(f"timed out waiting until {what}: {failure}")
        time.sleep(0.05)


class Cluster:
    def __init__(self, directory: Path) -> None:
        self.dir = directory
        self.token = ""
        self.start_engine()
        server = SERVER.format(secret=base64.b64encode(os.urandom(32)).decode())
        self.start_agent(1, server + NODE.format(cgroup=directory.name))
        self.start_agent(2, server)
        self.start_agent(3, server)
        self.token = json.loads(eventually("the cluster has formed", lambda: self.orch("acl", "bootstrap", "-json")))["SecretID"]
        eventually("the node is ready", lambda: [node for node in self.api("nodes") if node["Status"] == "ready"])
        self.join_region()

    def start_agent(self, number: int, config: str) -> None:
        name = f"agent{number}"
        flags = [f"-config={self.write(f'{name}.hcl', config)}", f"-data-dir={self.dir}/{name}", f"-bind=127.0.0.{number}", f"-node={name}"]
        with open(self.dir / f"{name}.log", "w") as log:
            subprocess.Popen([self.dir / "orch", "agent", *flags], stdout=log, stderr=log)

    def join_region(self) -> None:
        self.start_agent(4, EAST)
        invitation = self.orch("region", "join-token", "east").strip()

        def join() -> str:
            owner = (self.dir / "agent4/owner-token").read_text().strip()
            return self.orch("server", "join", "-address=http://127.0.0.4:4646", f"-token={owner}", f"-region-token={invitation}", "127.0.0.1:4647")

        eventually("the east has joined", join)

    def start_engine(self) -> None:
        flags = [f"--data-root={self.dir}/docker", f"--cgroup-parent=/{self.dir.name}-docker", "--bridge=none", "--iptables=false"]
        with open(self.dir / "docker.log", "w") as log:
            subprocess.Popen(["dockerd", *flags], stdout=log, stderr=log)
        pack = f"tar -c -C /usr/bin busybox | docker import - {IMAGE}"
        eventually("the engine has an image", lambda: subprocess.run(pack, shell=True, capture_output=True).returncode == 0)

    def write(self, name: str, text: str) -> Path:
        (self.dir / name).write_text(text)
        return self.dir / name

    def orch(self, *arguments: str | Path, text: str = "") -> str:
        environment = {"PATH": os.environ["PATH"], "HOME": str(self.dir), "ORCH_TOKEN": self.token}
        done = subprocess.run([self.dir / "orch", *arguments], input=text, env=environment, capture_output=True, text=True, timeout=300)
        if done.returncode != 0:
            raise RuntimeError(f"orch {' '.join(map(str, arguments))}: {done.stdout[-500:]}{done.stderr[-500:]}")
        return done.stdout

    def open(self, path: str, body: Any = None, method: str | None = None, agent: int = 1) -> Any:
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(f"http://127.0.0.{agent}:4646/v1/{path}", data, {"X-Nomad-Token": self.token}, method=method)
        return urllib.request.urlopen(request, timeout=120)

    def api(self, path: str, body: Any = None, method: str | None = None, agent: int = 1) -> Any:
        with self.open(path, body, method, agent) as answer:
            return json.loads(answer.read() or "null")
