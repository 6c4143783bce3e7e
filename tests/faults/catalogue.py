"""The lasting faults. Each injects its fault, yields the problem that must name it, and then mends the fault."""

import shutil
import signal
import subprocess
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

from machines import IMAGE, SWITCH, Machine, eventually, shell
from shop import SERVE, UPDATE, VOLUME, Receiver, Shop, service

# The kind of a problem, and its subject as messages name it.
Problem = tuple[str, str]
Steps = Iterator[Problem]


@dataclass(frozen=True)
class Fault:
    steps: Callable[[Shop], Steps]
    # For the configuration of all agents.
    config: str


FAULTS: dict[str, Fault] = {}


def fault(config: str = "") -> Callable[[Callable[[Shop], Steps]], None]:
    def register(steps: Callable[[Shop], Steps]) -> None:
        FAULTS[steps.__name__] = Fault(steps, config)

    return register


WEB = ("JobUnhealthy", "job web")
DB = ("JobUnhealthy", "job db")
DUMP = ("JobUnhealthy", "job dump")
SOURCE = ("SourceFailed", "source shop")
ROUTE = "`shop.test`)\",\n"


def switched(shop: Shop, name: str, problem: Problem) -> Steps:
    (shop.switches / name).touch()
    yield problem
    (shop.switches / name).unlink()


def committed(shop: Shop, job: str, old: str, new: str, problem: Problem) -> Steps:
    shop.edit(job, old, new)
    yield problem
    shop.revert()


# Disks


def shrunk(disk: Path, spare_mib: int, problem: Problem) -> Steps:
    """Leaves a disk of 100 MiB more than it holds so little room."""
    used = int(shell(f"df -m --output=used {disk} | tail -1"))
    shell(f"mount -o remount,size={used + 100}m {disk}; fallocate -l {100 - spare_mib}m {disk}/filler")
    yield problem
    shell(f"rm {disk}/filler; mount -o remount,size=1g {disk}")


def without_inodes(disk: Path, problem: Problem) -> Steps:
    shell(f"mkdir {disk}/filler; cd {disk}/filler; seq 5000 | xargs touch 2>/dev/null || true")
    yield problem
    shutil.rmtree(disk / "filler")


@fault()
def disk_of_a_node_is_full(shop: Shop) -> Steps:
    return shrunk(shop.cluster.machines[1].dir / "data", 0, ("DiskFull", "node n2"))


@fault()
def disk_of_a_node_is_nearly_full(shop: Shop) -> Steps:
    return shrunk(shop.cluster.machines[1].dir / "data", 8, ("DiskFull", "node n2"))


@fault()
def disk_of_a_node_has_no_inodes(shop: Shop) -> Steps:
    return without_inodes(shop.cluster.machines[1].dir / "data", ("DiskFull", "node n2"))


@fault()
def disk_of_a_follower_is_full(shop: Shop) -> Steps:
    machine = shop.cluster.follower()
    return shrunk(machine.dir / "data/server", 0, ("DiskFull", f"server {machine.name}"))


@fault()
def disk_of_the_leader_has_no_inodes(shop: Shop) -> Steps:
    machine = shop.cluster.leader()
    return without_inodes(machine.dir / "data/server", ("DiskFull", f"server {machine.name}"))


@fault()
def disk_of_a_volume_is_full(shop: Shop) -> Steps:
    return shrunk(shop.cluster.machines[2].dir / "uploads", 0, ("DiskFull", "node n3"))


@fault()
def disk_of_a_volume_turns_read_only(shop: Shop) -> Steps:
    uploads = shop.cluster.machines[2].dir / "uploads"
    shell(f"mount -o remount,ro {uploads}")
    yield "DiskReadOnly", "node n3"
    shell(f"mount -o remount,rw {uploads}")


# Clocks


def with_clock(machine: Machine, offset: str) -> Steps:
    machine.set_clock(offset)
    yield "ClockWrong", f"node {machine.name}"
    machine.set_clock("+0")


@fault()
def clock_of_a_follower_is_behind(shop: Shop) -> Steps:
    return with_clock(shop.cluster.follower(), "-10m")


@fault()
def clock_of_the_leader_is_ahead(shop: Shop) -> Steps:
    return with_clock(shop.cluster.leader(), "+3h")


# Engines


def with_container(shop: Shop) -> Machine:
    machine = shop.cluster.machines[0]
    machine.start_engine()
    shop.add_container()
    return machine


@fault()
def engine_is_stopped(shop: Shop) -> Steps:
    machine = with_container(shop)
    machine.engine.terminate()
    machine.engine.wait()
    yield "JobUnhealthy", "job box"
    machine.start_engine()


@fault()
def engine_hangs(shop: Shop) -> Steps:
    machine = with_container(shop)
    machine.engine.send_signal(signal.SIGSTOP)
    yield "DriverUnhealthy", "node n1"
    machine.engine.send_signal(signal.SIGCONT)


@fault()
def engine_has_lost_the_image(shop: Shop) -> Steps:
    machine = with_container(shop)
    docker = f"docker -H unix://{machine.dir}/docker.sock"
    shell(f"{docker} rmi -f {IMAGE}; {docker} rm -f $({docker} ps -q)")
    yield "JobUnhealthy", "job box"
    machine.import_image()


# Servers and links


def killed(machine: Machine, problem: Problem) -> Steps:
    machine.stop(signal.SIGKILL)
    yield problem
    machine.start()


@fault()
def follower_is_killed(shop: Shop) -> Steps:
    machine = shop.cluster.follower()
    return killed(machine, ("ServerAbsent", f"server {machine.name}"))


@fault()
def leader_is_killed(shop: Shop) -> Steps:
    machine = shop.cluster.leader()
    return killed(machine, ("ServerAbsent", f"server {machine.name}"))


@fault()
def agent_hangs(shop: Shop) -> Steps:
    machine = shop.cluster.follower()
    machine.is_usable = False
    machine.agent.send_signal(signal.SIGSTOP)
    yield "NodeLost", f"node {machine.name}"
    machine.agent.send_signal(signal.SIGCONT)


@fault()
def link_of_the_leader_is_cut(shop: Shop) -> Steps:
    machine = shop.cluster.leader()
    machine.is_usable = False
    shell(f"ip link set {machine.name} nomaster")
    yield "NodeLost", f"node {machine.name}"
    shell(f"ip link set {machine.name} master switch")


@fault()
def link_into_a_server_is_filtered(shop: Shop) -> Steps:
    machine = shop.cluster.follower()
    machine.is_usable = False
    machine.shell("iptables -A INPUT -i lan -p tcp --dport 4647 -j DROP")
    yield "ServerAbsent", f"server {machine.name}"
    machine.shell("iptables -F INPUT")


@fault()
def backups_cannot_be_written(shop: Shop) -> Steps:
    backups = shop.cluster.dir / "backups"
    shell(f"mount -t tmpfs -o ro backups {backups}")
    yield "BackupFailed", "backups"
    shell(f"umount {backups}")


@fault()
def heartbeats_are_refused(shop: Shop) -> Steps:
    Receiver.takes_heartbeats = False
    yield "NotifierFailed", "notifier alive"
    Receiver.takes_heartbeats = True


@fault()
def scheduling_is_paused(shop: Shop) -> Steps:
    shop.orch("operator", "scheduler", "set-config", "-pause-eval-broker=true")
    shop.orch("job", "scale", "-detach", "web", "3")
    yield WEB
    shop.orch("operator", "scheduler", "set-config", "-pause-eval-broker=false")


# Routes and certificates


@fault()
def route_has_the_rule_of_another(shop: Shop) -> Steps:
    shop.write("blog", shop.job("blog", SERVE, UPDATE, service("blog", "shop.test")))
    shop.commit()
    yield "RouteUnserved", "job blog"
    shop.revert()


@fault()
def route_names_no_entry_point(shop: Shop) -> Steps:
    tag = '"traefik.http.routers.web.entrypoints=intranet",\n'
    return committed(shop, "web", ROUTE, ROUTE + tag, ("RouteUnserved", "job web"))


@fault()
def route_names_no_middleware(shop: Shop) -> Steps:
    tag = '"traefik.http.routers.web.middlewares=login@file",\n'
    return committed(shop, "web", ROUTE, ROUTE + tag, ("RouteUnserved", "job web"))


@fault()
def route_leads_to_programs_that_hang(shop: Shop) -> Steps:
    shop.signal("web", "STOP")
    yield WEB
    shop.signal("web", "CONT")


@fault()
def route_is_blocked_between_two_nodes(shop: Shop) -> Steps:
    callee = shop.cluster.machine_of("db")
    caller = next(machine for machine in shop.cluster.machines if machine is not callee)
    callee.shell("iptables -A INPUT -i lan -p tcp --dport 20000:32000 -j DROP")
    # One visitor, and then none.
    caller.shell("curl -s --noproxy '*' --max-time 10 -H 'Host: db.test' http://127.0.0.1/ || true")
    yield "InstanceUnreachable", f"node {caller.name}"
    callee.shell("iptables -F INPUT")


@fault()
def route_has_lost_its_port_to_another_program(shop: Shop) -> Steps:
    machine = shop.cluster.follower()
    machine.stop(signal.SIGKILL)
    shell(f"pkill -KILL -f {machine.dir}/data/client/ingress/")
    eventually("port 80 is free", lambda: not machine.shell("ss -Hltn sport 80"))
    squatter = subprocess.Popen([*machine.enter, "busybox", "httpd", "-f", "-p", "80"])
    machine.start()
    yield "ProxyDown", f"node {machine.name}"
    squatter.kill()


def put_certificate(shop: Shop, age: str) -> None:
    files = shop.cluster.dir / "shop"
    shell(f"""faketime -f -{age} openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 90 \
        -subj /CN=shop.test -addext subjectAltName=DNS:shop.test -keyout {files}.key -out {files}.pem""")
    shop.orch("var", "put", "-force", "ingress/certificates/shop", f"certificate=@{files}.pem", f"key=@{files}.key")


@fault()
def certificate_expires(shop: Shop) -> Steps:
    put_certificate(shop, "88d")
    yield "CertificateExpiring", "certificate ingress/certificates/shop"
    put_certificate(shop, "1d")


@fault(config=f'server {{\n acme {{ directory = "https://{SWITCH}:14000/dir" }}\n}}')
def certificate_authority_is_down(shop: Shop) -> Steps:
    tag = '"traefik.http.routers.web.tls=true",\n'
    return committed(shop, "web", ROUTE, ROUTE + tag, ("CertificateOrderFailed", "host shop.test"))


# Volumes


@fault()
def volume_has_lost_its_directory(shop: Shop) -> Steps:
    shop.orch("volume", "create", "-", text=VOLUME.format(name="dumps"))
    listed = next(volume for volume in shop.cluster.api("volumes?type=host") if volume["Name"] == "dumps")
    directory = Path(shop.cluster.api(f"volume/host/{listed['ID']}")["HostPath"])
    away = directory.rename(directory.parent.parent / "away")
    yield "VolumeUnavailable", "volume dumps"
    away.rename(directory)


@fault()
def volume_is_on_a_dead_machine(shop: Shop) -> Steps:
    return killed(shop.cluster.machine_of("db"), DB)


# Launches


@fault()
def launches_fail(shop: Shop) -> Steps:
    return switched(shop, "fail", DUMP)


@fault()
def launch_hangs(shop: Shop) -> Steps:
    return switched(shop, "hang", DUMP)


@fault()
def launches_find_no_node(shop: Shop) -> Steps:
    for node in shop.cluster.node_ids.values():
        shop.orch("node", "meta", "apply", f"-node-id={node}", "rack=b")
    yield DUMP
    shop.orch("node", "meta", "apply", f"-node-id={shop.cluster.node_ids['n1']}", "rack=a")


# Sources


@fault()
def source_is_unreachable(shop: Shop) -> Steps:
    shop.git.kill()
    yield SOURCE
    shop.start_git()


@fault()
def source_has_lost_its_branch(shop: Shop) -> Steps:
    shop.in_git("update-ref refs/kept main")
    shop.in_git("update-ref -d refs/heads/main")
    yield SOURCE
    shop.in_git("update-ref refs/heads/main refs/kept")


@fault()
def source_has_a_broken_file(shop: Shop) -> Steps:
    return committed(shop, "web", "count = 2", "count = ", SOURCE)


@fault()
def source_asks_for_too_much_memory(shop: Shop) -> Steps:
    return committed(shop, "web", "memory = 64", "memory = 4000000", WEB)


@fault()
def source_asks_for_a_missing_secret(shop: Shop) -> Steps:
    return committed(shop, "web", "nomad/jobs/web", "nomad/jobs/web/web", WEB)


@fault()
def source_has_a_version_that_crashes(shop: Shop) -> Steps:
    return committed(shop, "web", "exec busybox httpd", "sleep 1 && exec busybox htpd", WEB)


# Tasks


@fault()
def tasks_crash_at_each_start(shop: Shop) -> Steps:
    (shop.switches / "crash").touch()
    shop.signal("web", "KILL")
    yield WEB
    (shop.switches / "crash").unlink()


@fault()
def checks_fail(shop: Shop) -> Steps:
    (shop.switches / "web-is-well").unlink()
    yield WEB
    (shop.switches / "web-is-well").touch()


@fault()
def database_ends_with_success(shop: Shop) -> Steps:
    shop.signal("db", "TERM")
    yield DB
    shop.orch("gitops", "sync", "shop")


@fault()
def secret_is_deleted_before_a_new_instance(shop: Shop) -> Steps:
    shop.orch("var", "purge", "nomad/jobs/web")
    shop.orch("job", "scale", "-detach", "web", "3")
    yield WEB
    shop.orch("var", "put", "nomad/jobs/web", "key=secret")
    # The deployment has passed its deadline meanwhile, and stays failed until it is tried again.
    shop.orch("job", "retry", "-detach", "web")


@fault()
def changed_secret_is_not_reloaded(shop: Shop) -> Steps:
    reload = 'change_mode = "script"\nchange_script {\ncommand = "/bin/false"\ntimeout = "5s"\nfail_on_error = false\n}\nsplay = "0s"\n'
    shop.edit("web", "destination =", f"{reload}destination =")
    shop.orch("gitops", "sync", "shop")
    shop.orch("var", "put", "-force", "nomad/jobs/web", "key=another")
    yield WEB
    shop.orch("job", "restart", "-yes", "web")
