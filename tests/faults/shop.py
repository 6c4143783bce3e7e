"""A healthy application from git: a routed service with a secret, a database on a volume, and a periodic dump.

Its tasks misbehave by the files in `switches`, so that most faults need no new version.
"""

import http.server
import json
import subprocess
import threading
from typing import Any

from machines import IMAGE, SWITCH, Cluster, eventually, shell

JOB = """job "{name}" {{
  {job}
  group "{name}" {{
    {group}
    task "main" {{
      driver = "raw_exec"
      config {{
        command = "/bin/sh"
        args    = ["-c", {script}]
      }}
      env {{ SWITCHES = "{switches}" }}
      resources {{
        cpu    = 50
        memory = 64
      }}
      {task}
    }}
  }}
}}
"""

UPDATE = """update {
    min_healthy_time  = "2s"
    healthy_deadline  = "30s"
    progress_deadline = "40s"
  }"""

SERVICE = """migrate {{ min_healthy_time = "2s" }}
    network {{
      port "http" {{}}
    }}
    service {{
      name = "{name}"
      port = "http"
      tags = [
        "traefik.http.routers.{name}.rule=Host(`{host}`)",
      ]
      check {{
        type     = "http"
        path     = "/{name}-is-well"
        interval = "2s"
        timeout  = "2s"
      }}
    }}"""

SERVE = "[ ! -e $SWITCHES/crash ] && exec busybox httpd -f -p $NOMAD_PORT_http -h $SWITCHES"

SECRET = """template {
        data        = "{{ with nomadVar \\"nomad/jobs/web\\" }}{{ .key }}{{ end }}"
        destination = "secrets/key"
      }"""

DATABASE = """restart { on = "failure" }
    volume "data" {
      type   = "host"
      source = "rows"
    }
    """

VOLUME = """name    = "{name}"
type    = "host"
migrate = true
capability {{
  access_mode     = "single-node-writer"
  attachment_mode = "file-system"
}}
"""

PERIODIC = """type = "batch"
  periodic {
    crons            = ["*/15 * * * * * *"]
    prohibit_overlap = true
  }
  constraint {
    attribute = "${meta.rack}"
    value     = "a"
  }"""

CONTAINER = f"""job "box" {{
  {UPDATE}
  group "box" {{
    task "main" {{
      driver = "docker"
      config {{
        image        = "{IMAGE}"
        command      = "/busybox"
        args         = ["sleep", "100000"]
        network_mode = "none"
      }}
    }}
  }}
}}
"""


def service(name: str, host: str) -> str:
    return SERVICE.format(name=name, host=host)


class Receiver(http.server.BaseHTTPRequestHandler):
    alerts: list[dict[str, Any]] = []
    takes_heartbeats = True

    def do_POST(self) -> None:
        self.alerts.extend(json.loads(self.rfile.read(int(self.headers["Content-Length"])))["Alerts"])
        self.send_response(200)
        self.end_headers()

    def do_GET(self) -> None:
        self.send_response(200 if self.takes_heartbeats else 503)
        self.end_headers()

    def log_message(self, format: str, *args: Any) -> None:
        pass


class Shop:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.orch = cluster.orch
        self.switches = cluster.dir / "switches"
        self.repository = cluster.dir / "deploy"
        shell(f"mkdir {self.switches}; touch {self.switches}/{{web,db,blog}}-is-well; git init -q -b main {self.repository}")
        self.start_git()
        receiver = http.server.ThreadingHTTPServer((SWITCH, 9000), Receiver)
        threading.Thread(target=receiver.serve_forever, daemon=True).start()

        self.orch("operator", "keyring", "recovery-key")
        self.orch("var", "put", "nomad/jobs/web", "key=secret")
        self.orch("volume", "create", "-", text=VOLUME.format(name="rows"))
        self.write("web", self.job("web", SERVE, UPDATE, "count = 2\n" + service("web", "shop.test"), SECRET))
        # It ends with success at SIGTERM, as PostgreSQL does.
        database = "trap 'exit 0' TERM; busybox httpd -f -p $NOMAD_PORT_http -h $SWITCHES & wait"
        self.write("db", self.job("db", database, UPDATE, DATABASE + service("db", "db.test")))
        dump = "while [ -e $SWITCHES/hang ]; do sleep 1; done; [ ! -e $SWITCHES/fail ]"
        self.write("dump", self.job("dump", dump, PERIODIC, "restart { attempts = 0 }\nreschedule { attempts = 0 }"))
        self.commit()
        self.orch("gitops", "apply", "-prune", "-interval=10s", "shop", f"git://{SWITCH}/deploy")
        self.orch("gitops", "sync", "shop")
        # With the default delay.
        self.orch("notify", "add", "team", "-url", f"http://{SWITCH}:9000/", "-format", "json")
        self.orch("notify", "add", "alive", "-heartbeat", f"http://{SWITCH}:9000/", "-every", "10s")
        eventually("nothing needs anybody", self.is_well)

    def job(self, name: str, script: str, job: str = UPDATE, group: str = "", task: str = "") -> str:
        return JOB.format(name=name, script=json.dumps(script), job=job, group=group, task=task, switches=self.switches)

    def start_git(self) -> None:
        program = shell("git --exec-path") + "/git-daemon"
        self.git = subprocess.Popen([program, f"--listen={SWITCH}", "--reuseaddr", "--export-all", f"--base-path={self.cluster.dir}"])

    def write(self, job: str, text: str) -> None:
        (self.repository / f"{job}.nomad.hcl").write_text(text)

    def edit(self, job: str, old: str, new: str) -> None:
        text = (self.repository / f"{job}.nomad.hcl").read_text()
        assert old in text, old
        self.write(job, text.replace(old, new))
        self.commit()

    def in_git(self, arguments: str) -> None:
        shell(f"git -C {self.repository} -c user.name=shop -c user.email=shop@example.com {arguments}")

    def commit(self) -> None:
        self.in_git("add .")
        self.in_git("commit -qm Change")

    def revert(self) -> None:
        self.in_git("revert --no-edit HEAD")

    def add_container(self) -> None:
        self.write("box", CONTAINER)
        self.commit()
        eventually("the container runs", lambda: self.orch("gitops", "sync", "shop"))

    def signal(self, job: str, name: str) -> None:
        """Sends a signal to the program of each instance, past orch."""
        for alloc in self.cluster.api(f"job/{job}/allocations"):
            shell(f"""for file in $(grep -lz '^NOMAD_ALLOC_ID={alloc["ID"]}$' /proc/[0-9]*/environ 2>/dev/null); do
                kill -{name} "$(cut -d/ -f3 <<< $file)" || true
            done""")

    def problems(self) -> list[dict[str, Any]]:
        return list(self.cluster.api("orch/overview?nodes=false")["Problems"] or [])

    def is_well(self) -> bool:
        if problems := self.problems():
            raise RuntimeError("; ".join(f"{problem['Code']} of {problem['Name']}: {problem['Text']}" for problem in problems))
        return True
