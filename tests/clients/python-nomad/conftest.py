"""Fixtures for python-nomad's tests, which share one agent and the job `example`. Its source package lacks this file."""

import threading
import time
from collections.abc import Iterator
from pathlib import Path

import nomad
import pytest
from nomad.api.event import stream

from tests import common

TIMEOUT_SECONDS = 60


def connect(namespace: str | None = None) -> nomad.Nomad:
    return nomad.Nomad(
        host=common.IP, port=common.NOMAD_PORT, token=common.NOMAD_TOKEN, namespace=namespace, timeout=TIMEOUT_SECONDS
    )


def work_in_progress(client: nomad.Nomad) -> list[str]:
    """The node, evaluations and allocations whose state is about to change."""
    nodes = [it for it in client.nodes.get_nodes() if it["Status"] == "ready"]
    if not any((it["Drivers"] or {}).get("raw_exec", {}).get("Healthy") for it in nodes):
        return ["node"]
    pending = [f"evaluation {it['ID']}" for it in client.evaluations.get_evaluations() if it["Status"] == "pending"]
    for alloc in client.allocations.get_allocations():
        is_stopping = alloc["ClientStatus"] == "running" and alloc["DesiredStatus"] != "run"
        if alloc["ClientStatus"] == "pending" or is_stopping:
            pending.append(f"allocation {alloc['ID']}")
    return pending


@pytest.fixture
def nomad_setup() -> Iterator[nomad.Nomad]:
    yield connect()
    # Many tests read allocations that the test before them has only asked for.
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while common.NOMAD_TOKEN and (pending := work_in_progress(connect())):
        assert time.monotonic() < deadline, f"still in progress: {pending}"
        time.sleep(0.02)


@pytest.fixture(autouse=True)
def subscribe_before_start_returns(monkeypatch: pytest.MonkeyPatch) -> None:
    """The tests of events start a thread that subscribes, and cause their event without waiting for it."""
    subscribed = threading.Event()
    request, start = stream.request, threading.Thread.start

    def request_and_tell(self: stream, **arguments: object) -> object:
        response = request(self, **arguments)
        subscribed.set()
        return response

    def start_and_wait(thread: threading.Thread) -> None:
        start(thread)
        assert thread.name != "python-nomad-event-stream" or subscribed.wait(TIMEOUT_SECONDS)

    monkeypatch.setattr(stream, "request", request_and_tell)
    monkeypatch.setattr(threading.Thread, "start", start_and_wait)


@pytest.fixture
def nomad_setup_with_namespace() -> nomad.Nomad:
    return connect(common.NOMAD_NAMESPACE)


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Writes each test's outcome to `outcomes.txt`. An error of a fixture overrides it."""
    outcomes = {
        report.nodeid.removeprefix("tests/"): outcome
        for outcome in ("passed", "skipped", "failed", "error")
        for report in terminalreporter.stats.get(outcome, [])
    }
    Path("outcomes.txt").write_text("".join(f"{name} {outcome}\n" for name, outcome in sorted(outcomes.items())))
