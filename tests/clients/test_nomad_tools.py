"""nomad-tools, a command line that follows jobs through the event stream. Some of its commands run `nomad` from `PATH`."""

import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import nomadpy
import pytest
from conftest import TIMEOUT_SECONDS, run_service

NOMADTOOLS = ["timeout", "--signal=KILL", str(TIMEOUT_SECONDS), str(Path(sys.executable).with_name("nomadtools"))]

BATCH = """
job "exits" {
  type = "batch"

  group "main" {
    restart {
      attempts = 0
    }

    reschedule {
      attempts = 0
    }

    task "main" {
      driver = "raw_exec"

      config {
        command = "/bin/sh"
        args    = ["-c", "echo waiting; until [ -e GATE ]; do sleep 0.1; done; exit 7"]
      }
    }
  }
}
"""


@pytest.fixture(autouse=True)
def empty_home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / ".cache").mkdir()
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("PYTHONUNBUFFERED", "1")
    monkeypatch.chdir(tmp_path)


def tools(*arguments: str) -> str:
    """Runs `nomadtools`, and returns its standard output."""
    done = subprocess.run([*NOMADTOOLS, *arguments], stdin=subprocess.DEVNULL, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def watch(arguments: list[str], log_line: str, end_job: Callable[[], object]) -> int:
    """Runs `nomadtools watch`, and ends the job once it is followed. Returns the exit status.

    `watch` does not wait for its subscription before it reads the job, so it could miss an earlier end.
    """
    command = [*NOMADTOOLS, "watch", "--verbose", *arguments]
    awaited = {"GET /v1/event/stream", log_line}
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as process:
        assert process.stdout
        for line in process.stdout:
            print(line, end="")
            if awaited and not (awaited := {text for text in awaited if text not in line}):
                end_job()
    assert not awaited
    return process.returncode


def test_watch_prints_the_log_of_a_batch_job_and_exits_with_its_status(tmp_path: Path) -> None:
    Path("job.hcl").write_text(BATCH.replace("GATE", str(tmp_path / "gate")))
    assert watch(["run", "job.hcl"], "main> waiting", (tmp_path / "gate").touch) == 7


def test_watch_follows_a_service_until_it_has_stopped(client: nomadpy.Client) -> None:
    run_service(client, "followed")
    arguments = ["--no-preserve-status", "job", "followed"]
    assert watch(arguments, "main> started", lambda: client.jobs.deregister("followed")) == 0


def test_port_prints_the_address_of_an_allocation(client: nomadpy.Client, web: str) -> None:
    port = client.allocations.info(web)[0].allocated_resources.shared.ports[0]
    assert tools("port", "web", "admin") == f"{port.host_ip}:{port.value}\n"


def test_cp_copies_a_file_out_of_a_task(web: str) -> None:
    tools("cp", "task://web/local/file", "copy")
    assert Path("copy").read_text() == "stored\n"


def test_vardir_stores_files_in_a_variable(client: nomadpy.Client) -> None:
    Path("app.conf").write_text("port = 80\n")
    tools("vardir", "files", "put", "app.conf")
    assert client.variables.get_items("files")[0] == {"app.conf": "port = 80\n"}


def test_constrainteval_finds_the_node(client: nomadpy.Client) -> None:
    assert client.nodes.list()[0][0].name in tools("constrainteval", "${attr.kernel.name}", "=", "linux")
