"""The kinds of work. Each function does one round, checks its result, and removes what it has made."""

import http.server
import subprocess
import sys
import threading
import urllib.request
from pathlib import Path
from typing import Any

from cluster import IMAGE, INGRESS, Cluster, eventually

REPOSITORY = Path(__file__).parents[2]

# Job histories keep a limited number of versions, so a job is purged after so many.
VERSIONS = 20

MOUNT = 'volume_mount {\n volume = "data"\n destination = "/data"\n}'


def task(script: str, driver: str = "raw_exec", more: str = "") -> str:
    return f"""
    task "main" {{
      driver = "{driver}"
      config {{
        command = "/bin/sh"
        args    = ["-c", "{script}"]
      }}
      resources {{
        cpu    = 20
        memory = 32
      }}
      {more}
    }}"""


def serve(port: str, text: str) -> str:
    return f"echo {text} > $NOMAD_TASK_DIR/index.html; exec busybox httpd -f -p {port} -h $NOMAD_TASK_DIR"


def run(cluster: Cluster, job: str) -> None:
    cluster.orch("job", "run", "-detach", "-", text=job)


def allocation(cluster: Cluster, job: str, status: str) -> dict[str, Any]:
    found = lambda: [alloc for alloc in cluster.api(f"job/{job}/allocations") if alloc["ClientStatus"] == status]
    return dict(eventually(f"{job} is {status}", found)[0])


def purge(cluster: Cluster, job: str) -> None:
    cluster.api(f"job/{job}?purge=true", method="DELETE")


def deploy(cluster: Cluster, name: str) -> int:
    """Versions of a service behind the ingress, with a check and a secret. Returns the number of deployments."""
    cluster.api(f"var/nomad/jobs/{name}", {"Items": {"key": "secret"}}, "PUT")
    template = f"""template {{
        data        = "{{{{ with nomadVar \\"nomad/jobs/{name}\\" }}}}{{{{ .key }}}}{{{{ end }}}}"
        destination = "secrets/key"
      }}"""
    job = cluster.api("jobs/parse", {"Canonicalize": True, "JobHCL": f"""job "{name}" {{
      update {{ min_healthy_time = "10ms" }}
      group "web" {{
        network {{
          port "http" {{}}
        }}
        service {{
          name = "{name}"
          port = "http"
          tags = ["traefik.http.routers.{name}.rule=Host(`{name}.test`)"]
          check {{
            type     = "tcp"
            interval = "1s"
            timeout  = "1s"
          }}
        }}
        {task(serve("$NOMAD_PORT_http", "$VERSION"), more=template)}
      }}
    }}"""})
    request = urllib.request.Request(INGRESS, headers={"Host": f"{name}.test"})
    for version in range(VERSIONS):
        job["TaskGroups"][0]["Tasks"][0]["Env"] = {"VERSION": str(version)}
        cluster.api("jobs", {"Job": job}, agent=1 + version % 3)
        eventually(f"{name} answers", lambda: urllib.request.urlopen(request, timeout=30).read() == f"{version}\n".encode())
        eventually(f"{name} is deployed", lambda: cluster.api(f"job/{name}/deployment")["Status"] == "successful")
    purge(cluster, name)
    cluster.api(f"var/nomad/jobs/{name}", method="DELETE")
    return VERSIONS


def call_in_mesh(cluster: Cluster, number: int) -> None:
    """A sandboxed server in the mesh, a caller, a command inside the task, and followers that leave."""
    run(cluster, f"""job "api" {{
      group "api" {{
        network {{ mode = "mesh" }}
        service {{
          name = "api"
          port = "8000"
        }}
        {task(serve("8000", f"api{number}"), "exec")}
      }}
    }}""")
    server = allocation(cluster, "api", "running")["ID"]
    run(cluster, f"""job "caller" {{
      type = "batch"
      group "caller" {{
        network {{ mode = "mesh" }}
        {task(f"until busybox wget -qO- http://api:8000 | grep api{number}; do sleep 0.2; done")}
      }}
    }}""")
    allocation(cluster, "caller", "complete")
    cluster.orch("alloc", "exec", "-i=false", server, "/bin/true")
    for agent in 1, 2, 3:
        cluster.open(f"client/fs/logs/{server}?task=main&type=stdout&follow=true&plain=true", agent=agent).close()
        cluster.open("event/stream", agent=agent).close()
    cluster.orch("job", "stats", "api")
    purge(cluster, "caller")
    purge(cluster, "api")


def use_volume(cluster: Cluster, number: int) -> None:
    name = f"data{number}"
    capability = 'capability {\n access_mode = "single-node-writer"\n attachment_mode = "file-system"\n}\n'
    cluster.orch("volume", "create", "-", text=f'type = "host"\nname = "{name}"\nplugin_id = "mkdir"\n{capability}')
    run(cluster, f"""job "{name}" {{
      type = "batch"
      group "writer" {{
        network {{ mode = "bridge" }}
        volume "data" {{
          type   = "host"
          source = "{name}"
        }}
        {task("echo written", "exec", MOUNT)}
      }}
    }}""")
    allocation(cluster, name, "complete")
    purge(cluster, name)
    volume = next(volume["ID"] for volume in cluster.api("volumes?type=host") if volume["Name"] == name)
    eventually("the volume is deleted", lambda: [cluster.orch("volume", "delete", "-type=host", volume)])


def use_csi_volume(cluster: Cluster, number: int) -> None:
    name = f"disk{number}"
    cluster.orch("volume", "create", "-", text=(REPOSITORY / "examples/csi/volume.hcl").read_text().replace("pgdata", name))
    run(cluster, f"""job "{name}" {{
      type = "batch"
      group "writer" {{
        volume "data" {{
          type            = "csi"
          source          = "{name}"
          access_mode     = "single-node-writer"
          attachment_mode = "file-system"
        }}
        {task("true", "exec", MOUNT)}
      }}
    }}""")
    allocation(cluster, name, "complete")
    purge(cluster, name)
    eventually("the volume is deleted", lambda: [cluster.orch("volume", "delete", "-now", name)])


def wake(cluster: Cluster, number: int) -> None:
    """A request makes the autoscaler start the first instance of a service."""
    name = f"shop{number}"
    run(cluster, f"""job "{name}" {{
      group "web" {{
        count = 0
        scaling {{
          min = 0
          max = 2
          policy {{
            check "load" {{
              source = "orch"
              query  = "avg_concurrency"
              strategy "target-value" {{ target = 50 }}
            }}
          }}
        }}
        network {{
          port "http" {{}}
        }}
        service {{
          name = "{name}"
          port = "http"
          tags = ["traefik.http.routers.{name}.rule=Host(`{name}.test`)"]
        }}
        {task(serve("$NOMAD_PORT_http", "awake"))}
      }}
    }}""")
    request = urllib.request.Request(INGRESS, headers={"Host": f"{name}.test"})
    eventually(f"{name} wakes", lambda: urllib.request.urlopen(request, timeout=60).read() == b"awake\n")
    purge(cluster, name)


def ask_other_region(cluster: Cluster, number: int) -> None:
    path = f"var/round{number}?region=east"
    cluster.api(path, {"Items": {"a": "b"}}, "PUT", agent=1 + number % 3)
    assert cluster.api(path)["Items"] == {"a": "b"}
    cluster.open("event/stream?region=east").close()
    cluster.api(path, method="DELETE")


def run_container(cluster: Cluster, number: int) -> None:
    run(cluster, f"""job "container" {{
      type = "batch"
      group "container" {{
        task "main" {{
          driver = "docker"
          config {{
            image        = "{IMAGE}"
            command      = "/busybox"
            args         = ["echo", "{number}"]
            network_mode = "none"
          }}
        }}
      }}
    }}""")
    allocation(cluster, "container", "complete")
    purge(cluster, "container")


def run_wasm(cluster: Cluster, number: int) -> None:
    """Each round has another module."""
    example = (REPOSITORY / "examples/wasm.hcl").read_text()
    run(cluster, example.replace("hello from WebAssembly", f"{number:22}"))
    allocation(cluster, "wasm", "complete")
    purge(cluster, "wasm")


def dispatch(cluster: Cluster, number: int) -> None:
    for _ in range(5):
        child = cluster.api("job/work/dispatch", {"Payload": "aW5wdXQ="}, agent=1 + number % 3)["DispatchedJobID"]
        allocation(cluster, child, "complete")
    cluster.api("job/tick/periodic/force", method="PUT")


def administer(cluster: Cluster, number: int) -> None:
    """Tenants, tokens, locks, a backup, and what monitoring reads."""
    name = f"team{number}"
    cluster.api("namespace", {"Name": name})
    cluster.api(f"acl/policy/{name}", {"Name": name, "Rules": f'namespace "{name}" {{ policy = "read" }}'})
    token = cluster.api("acl/token", {"Type": "client", "Policies": [name]})
    lock = cluster.api(f"var/leader?namespace={name}&lock-acquire", {"Items": {"a": "b"}, "Lock": {"TTL": "1m"}}, "PUT")["Lock"]
    cluster.api(f"var/leader?namespace={name}&lock-release", {"Lock": lock}, "PUT")
    for path in f"var/leader?namespace={name}", f"acl/token/{token['AccessorID']}", f"acl/policy/{name}", f"namespace/{name}":
        cluster.api(path, method="DELETE")
    for path in "operator/snapshot", "metrics?format=prometheus", "orch/overview?namespace=*":
        with cluster.open(path, agent=1 + number % 3) as answer:
            answer.read()


def commit(cluster: Cluster, number: int) -> None:
    """A commit that a source applies."""
    repository = cluster.dir / "git/deploy"
    (repository / "pushed.nomad.hcl").write_text(f'job "pushed" {{\n type = "batch"\n group "g" {{ {task(f"echo {number}")}\n }}\n}}\n')
    subprocess.run("git add . && git -c user.name=soak -c user.email=soak@test commit -qm next", shell=True, cwd=repository, check=True)
    cluster.orch("gitops", "sync", "deploy")


class Receiver(http.server.BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(204)
        self.end_headers()

    def log_message(self, *_: Any) -> None:
        pass


def prepare(cluster: Cluster) -> None:
    """What stays for the whole time."""
    run(cluster, f'job "work" {{\n type = "batch"\n parameterized {{ payload = "required" }}\n group "g" {{ {task("true")}\n }}\n}}')
    run(cluster, f'job "tick" {{\n type = "batch"\n periodic {{ crons = ["@yearly"] }}\n group "g" {{ {task("true")}\n }}\n}}')
    variables = f"repository={REPOSITORY}", f"python={sys.executable}", f"store={cluster.dir}/csi"
    cluster.orch("job", "run", "-detach", *(f"-var={variable}" for variable in variables), REPOSITORY / "examples/csi/plugin.hcl")
    eventually("the plugin is healthy", lambda: cluster.api("plugin/csi/strict")["ControllersHealthy"])
    threading.Thread(target=http.server.HTTPServer(("127.0.0.1", 9000), Receiver).serve_forever, daemon=True).start()
    cluster.orch("notify", "add", "-url=http://127.0.0.1:9000", "soak")
    first = "git init -qb main git/deploy && git -C git/deploy -c user.name=soak -c user.email=soak@test commit -qm first --allow-empty"
    subprocess.run(first, shell=True, cwd=cluster.dir, check=True)
    subprocess.Popen(["git", "daemon", "--listen=127.0.0.1", "--export-all", f"--base-path={cluster.dir}/git"])
    cluster.api("acl/policy/deploy", {"Name": "deploy", "Rules": 'namespace "default" { policy = "write" }'})
    cluster.orch("gitops", "apply", "-policy=deploy", "deploy", "git://127.0.0.1/deploy")


OTHER_WORK = [call_in_mesh, use_volume, use_csi_volume, wake, ask_other_region, run_container, run_wasm, dispatch, administer, commit]
