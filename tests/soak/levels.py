"""What a cluster holds while it rests."""

import os
import re
import subprocess
from pathlib import Path

from cluster import Cluster

# Their number follows the size of the log, which snapshots bound, the history of the repository, or `cache_max_mib`.
BOUNDED_FILES = re.compile(r"/raft/log-|/snapshots/|/gitops/|/wasm/cache/")


def lines(command: str) -> int:
    return len(subprocess.run(command, shell=True, capture_output=True, check=True).stdout.splitlines())


def processes(cluster: Cluster) -> dict[str, Path]:
    """The processes of orch, by their agent or their mode."""
    found = {}
    for process in Path("/proc").glob("[0-9]*"):
        try:
            words = (process / "cmdline").read_text().split("\0")
        except OSError:
            continue
        if Path(words[0]).name == "orch":
            found[next((word.removeprefix("-node=") for word in words if word.startswith("-node=")), words[1])] = process
    return found


def memory_kib(cluster: Cluster) -> dict[str, int]:
    anonymous = lambda process: int(re.findall(r"RssAnon:\s+(\d+)", (process / "status").read_text())[0])
    return {name: anonymous(process) for name, process in processes(cluster).items()}


def counts(cluster: Cluster) -> dict[str, int]:
    found = {f"descriptors of {name}": len(os.listdir(process / "fd")) for name, process in processes(cluster).items()}
    for agent in 1, 2, 3:
        files = [path for path in map(str, (cluster.dir / f"agent{agent}").rglob("*")) if not BOUNDED_FILES.search(path)]
        found[f"files of agent{agent}"] = len(files)
        with cluster.open("metrics?format=prometheus", agent=agent) as answer:
            found[f"series of agent{agent}"] = sum(line[:1].isalpha() for line in answer)
    found["processes"] = len(list(Path("/proc").glob("[0-9]*")))
    found["containers"] = lines("docker ps --all --quiet")
    found["mounts"] = lines("cat /proc/mounts")
    found["links"] = lines("ip -oneline link")
    found["lines of nftables"] = lines("nft list ruleset")
    found["control groups"] = lines(f"find /sys/fs/cgroup -type d -path '*/{cluster.dir.name}*' 2>/dev/null; true")
    return found
