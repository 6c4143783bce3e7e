"""Works until the time is over, and compares what the resting cluster holds then with what it held after a third of the time.

The first third is left out, because caches, pools and the allocator fill in it.
"""

import itertools
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import levels
import work
from cluster import Cluster

# Services that are deployed side by side.
LANES = 4

# The longest that anything lingers by design: the series of a version, which a scraper may still want.
REST_SECONDS = 130

KIB_PER_1000_DEPLOYMENTS = 1024

# The allocator gives memory back in pieces of this size.
NOISE_KIB = 2048

# Connections between the servers come and go, and a rare event adds the series of a fixed set.
NOISE = {"descriptors": 4, "series": 40}

rounds = itertools.count()


def work_for(cluster: Cluster, seconds: float) -> int:
    """Returns the number of deployments."""
    end = time.monotonic() + seconds

    def deploy() -> int:
        deployments = 0
        while time.monotonic() < end:
            deployments += work.deploy(cluster, f"web{next(rounds)}")
        return deployments

    def do_the_rest() -> int:
        while time.monotonic() < end:
            for kind in work.OTHER_WORK:
                kind(cluster, next(rounds))
        return 0

    with ThreadPoolExecutor(LANES + 1) as pool:
        lanes = [pool.submit(do_the_rest), *(pool.submit(deploy) for _ in range(LANES))]
        return sum(lane.result() for lane in lanes)


def rest(cluster: Cluster) -> tuple[dict[str, int], dict[str, int]]:
    time.sleep(REST_SECONDS)
    return levels.memory_kib(cluster), levels.counts(cluster)


def soak(cluster: Cluster, seconds: float) -> list[str]:
    """Returns what has grown."""
    work.prepare(cluster)
    warming = work_for(cluster, seconds / 3)
    memory_before, counts_before = rest(cluster)
    print(f"{warming} deployments to warm up: {memory_before} {counts_before}", flush=True)
    deployments = work_for(cluster, 2 * seconds / 3)
    memory, counts = rest(cluster)
    print(f"{deployments} more deployments, and {next(rounds)} rounds in all")
    grown = []
    for name, kib in memory.items():
        growth = kib - memory_before.get(name, 0)
        print(f"memory of {name}: {memory_before.get(name)} KiB, then {kib}: {1000 * growth // deployments} for 1,000 deployments")
        if growth > KIB_PER_1000_DEPLOYMENTS * deployments / 1000 + NOISE_KIB:
            grown.append(f"memory of {name}")
    for name, count in counts.items():
        print(f"{name}: {counts_before.get(name)}, then {count}")
        if count > counts_before.get(name, 0) + NOISE.get(name.split()[0], 0):
            grown.append(name)
    return grown


def main() -> None:
    directory = Path(sys.argv[1])
    try:
        grown = soak(Cluster(directory), 60 * float(sys.argv[2]))
    except Exception:
        for log in sorted(directory.glob("*.log")):
            print(log.name, *log.read_text().splitlines()[-15:], sep="\n")
        raise
    if grown:
        sys.exit(f"FAILED: grown with the work: {', '.join(grown)}")
    print("nothing has grown")


main()
