"""One trial in a cluster of its own: trial.py DIRECTORY fault NAME, or trial.py DIRECTORY quiet MINUTES"""

import itertools
import signal
import sys
import time
from pathlib import Path

from catalogue import FAULTS, Problem
from machines import Cluster, eventually
from shop import Receiver, Shop

# From the fault to its message.
LIMIT_SECONDS = 120

# From the mend to the last message about an end. A failed task may wait for its next attempt first.
END_SECONDS = 360

# Longer than a problem lasts before it is sent.
QUIET_END_SECONDS = 75


def is_listed(shop: Shop, expected: Problem) -> bool:
    found = []
    for problem in shop.problems():
        # The overview has the kind of the subject in a field of its own, and names the launch of a periodic job.
        noun = {"job": "job ", "deployment": "job ", "node": "node "}.get(problem["Kind"], "")
        found.append((problem["Code"], noun + problem["Name"].split("/periodic-")[0]))
    if expected not in found:
        raise RuntimeError(f"the problems are {found}")
    return True


def firing() -> set[Problem]:
    """By the last message about each problem."""
    last = {(alert["Kind"], alert["Name"]): alert["Status"] for alert in Receiver.alerts}
    return {problem for problem, status in last.items() if status == "firing"}


def try_fault(directory: Path, name: str) -> None:
    shop = Shop(Cluster(directory, FAULTS[name].config))
    steps = FAULTS[name].steps(shop)
    expected = next(steps)
    began = time.monotonic()
    eventually(f"{expected} is listed", lambda: is_listed(shop, expected), LIMIT_SECONDS, pause=3)
    listed = time.monotonic() - began
    eventually(f"{expected} is sent", lambda: expected in firing(), LIMIT_SECONDS - listed)
    sent = time.monotonic() - began
    others = sorted(firing() - {expected})

    next(steps, None)
    eventually("no problem is listed", shop.is_well, END_SECONDS, pause=3)
    eventually("each end is sent", lambda: not firing(), END_SECONDS)
    print(f"{' of '.join(expected)} listed after {listed:.0f} s, sent after {sent:.0f} s{f', beside {others}' if others else ''}")


def deploy(shop: Shop, number: int) -> None:
    for job in ("web", "db"):
        shop.edit(job, '["-c", "', f'["-c", "version={number}; ')
    shop.orch("gitops", "sync", "shop")


def drain(shop: Shop, number: int) -> None:
    node = shop.cluster.node_ids[shop.cluster.machines[number % 3].name]
    shop.orch("node", "drain", "-enable", "-yes", node)
    shop.orch("node", "eligibility", "-enable", node)


def scale_to_zero_and_back(shop: Shop, _: int) -> None:
    shop.orch("job", "scale", "web", "0")
    time.sleep(QUIET_END_SECONDS)
    shop.orch("job", "scale", "web", "2")


def restart_agent(shop: Shop, number: int) -> None:
    machine = shop.cluster.machines[number % 3]
    machine.stop(signal.SIGTERM)
    machine.start()
    eventually("the servers are healthy", lambda: shop.cluster.api("operator/autopilot/health")["Healthy"])


def work_quietly(directory: Path, minutes: str) -> None:
    shop = Shop(Cluster(directory, ""))
    end = time.monotonic() + float(minutes) * 60
    for number in itertools.count():
        for work in (deploy, drain, scale_to_zero_and_back, restart_agent):
            work(shop, number)
            assert not Receiver.alerts, f"after {work.__name__} in round {number}: {Receiver.alerts}"
        if time.monotonic() > end:
            break
    time.sleep(QUIET_END_SECONDS)
    assert shop.is_well() and not Receiver.alerts, Receiver.alerts
    # Silence proves something only if a message can arrive.
    shop.orch("notify", "test", "team")
    assert Receiver.alerts
    print(f"{number + 1} rounds of deployments, a drain, scaling to 0 and a restart of an agent: no message")


def main() -> int:
    directory, trial, argument = sys.argv[1:]
    try:
        {"fault": try_fault, "quiet": work_quietly}[trial](Path(directory), argument)
    except (RuntimeError, AssertionError) as error:
        print(error, f"Sent: {[(alert['Status'], alert['Name'], alert['Text']) for alert in Receiver.alerts]}", sep="\n")
        for log in sorted(Path(directory).glob("n*/agent.log")):
            warnings = [line for line in log.read_text().splitlines() if " WARN " in line or " ERROR " in line]
            print(f"{log.parent.name}:", *warnings[-4:], sep="\n  ")
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
