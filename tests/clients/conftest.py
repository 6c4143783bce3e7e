"""Fixtures of our tests through other people's clients. The agent in `NOMAD_ADDR` has access control and one node."""

import base64
import time
from collections.abc import Callable, Iterator
from typing import TypeVar

import nomadpy
import pytest

T = TypeVar("T")
TIMEOUT_SECONDS = 60

# Those are fixtures for python-nomad's own tests.
collect_ignore = ["python-nomad"]

SERVICE = """
job "NAME" {
  update {
    min_healthy_time = "100ms"
    health_check     = "task_states"
  }

  group "main" {
    network {
      port "admin" {}
    }

    service {
      name     = "NAME"
      port     = "admin"
      provider = "nomad"
      tags     = ["blue"]
    }

    task "main" {
      driver = "raw_exec"

      config {
        command = "/bin/sh"
        args    = ["-c", "echo stored > local/file; echo started; exec sleep 1000"]
      }

      resources {
        cpu    = 20
        memory = 32
      }
    }
  }
}
"""


def wait_for(what: str, read: Callable[[], T | None]) -> T:
    """The first true value that `read` returns."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not (value := read()):
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(0.05)
    return value


def run_service(client: nomadpy.Client, name: str) -> str:
    """Runs a job until it is deployed and has written its file and its log. Returns the ID of its allocation."""
    client.jobs.register(client.jobs.parse_hcl(SERVICE.replace("NAME", name)))
    allocs = wait_for("it runs", lambda: [it for it in client.jobs.allocations(name)[0] if it.client_status == "running"])
    wait_for("it has a log", lambda: stdout_of(client, allocs[0].id))
    wait_for("it is deployed", lambda: client.jobs.latest_deployment(name)[0].status == "successful")
    return allocs[0].id


def stdout_of(client: nomadpy.Client, alloc: str) -> bytes:
    frames = client.alloc_fs.logs(alloc, False, "main", "stdout", "start", 0)
    return b"".join(base64.b64decode(frame.data or "") for frame in frames)


@pytest.fixture(scope="session")
def client() -> nomadpy.Client:
    return nomadpy.Client()


@pytest.fixture(scope="session")
def web(client: nomadpy.Client) -> Iterator[str]:
    """The ID of the allocation of the job `web`, which tests do not change."""
    yield run_service(client, "web")
    client.jobs.deregister("web")
