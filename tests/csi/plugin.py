#!/usr/bin/env python3
"""A strict CSI plugin for tests: volumes are directories below --store, which all its instances share.

It refuses calls that come out of order, and appends each call to `calls` in the store. While the store has a file
`faults/METHOD`, that method fails as the file says: `CODE text` fails before the work, `lost` after it.
The file `off` names a node whose mounts do not count as users.
"""

import argparse
import ctypes
import fcntl
import json
import os
import shutil
import signal
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, NamedTuple

import fuse
import grpc
from grpc import StatusCode

sys.path.append(str(Path(__file__).resolve().parents[2] / "client/csi/proto"))
csi: Any = grpc.protos("csi.proto")

LIBC = ctypes.CDLL(None, use_errno=True)
MS_RDONLY, MS_REMOUNT, MS_BIND = 1, 32, 4096
SINGLE_NODE_MODES = {1, 2}
# The store's `state.json`: volumes and snapshots by ID.
State = dict[str, dict[str, Any]]


class Refusal(Exception):
    def __init__(self, code: StatusCode, text: str) -> None:
        self.code, self.text = code, text


def require(is_true: object, text: str) -> None:
    if not is_true:
        raise Refusal(StatusCode.FAILED_PRECONDITION, f"out of order: {text}")


def checked(result: int) -> None:
    if result != 0:
        raise Refusal(StatusCode.INTERNAL, os.strerror(ctypes.get_errno()))


def is_mounted(path: str) -> bool:
    return any(line.split()[4] == path for line in Path("/proc/self/mountinfo").read_text().splitlines())


def bind(source: str, target: str, *, read_only: bool) -> None:
    if not is_mounted(target):
        checked(LIBC.mount(source.encode(), target.encode(), None, MS_BIND, None))
        if read_only:
            checked(LIBC.mount(None, target.encode(), None, MS_REMOUNT | MS_BIND | MS_RDONLY, None))


def unbind(target: str) -> None:
    if is_mounted(target):
        checked(LIBC.umount2(target.encode(), 0))


def copy(source: Path, target: Path) -> None:
    shutil.copytree(source, target, symlinks=True)
    for path in [source, *source.rglob("*")]:
        owner = path.lstat()
        os.lchown(target / path.relative_to(source), owner.st_uid, owner.st_gid)


def take_away(directory: Path) -> None:
    """Acts like a disk that is pulled out: its users die, and its old mounts refuse each write."""
    files = {(it.st_dev, it.st_ino) for it in map(Path.lstat, [directory, *directory.rglob("*")])}
    for link in [*Path("/proc").glob("[0-9]*/cwd"), *Path("/proc").glob("[0-9]*/fd/*")]:
        with suppress(OSError):
            if ((found := link.stat()).st_dev, found.st_ino) in files:
                os.kill(int(link.parts[2]), signal.SIGKILL)
    pulled = directory.rename(f"{directory}.{time.time_ns()}")
    copy(pulled, directory)
    shutil.rmtree(pulled, ignore_errors=True)


def capabilities(*numbers: int) -> Any:
    return csi.Capabilities(capabilities=[{"kind": {"number": number}} for number in numbers])


class Plugin:
    """Has a method for each call, with the call's name."""

    def __init__(self, options: argparse.Namespace) -> None:
        self.options, self.store = options, options.store
        self.state: State = {}

    @contextmanager
    def locked(self) -> Iterator[None]:
        path = self.store / "state.json"
        with open(self.store / "lock", "w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            self.state = json.loads(path.read_text()) if path.exists() else {"volumes": {}, "snapshots": {}}
            yield
            # Tests kill this program.
            path.with_suffix(".new").write_text(json.dumps(self.state))
            path.with_suffix(".new").rename(path)

    def serve(self, method: str, request: Any, context: grpc.ServicerContext) -> Any:
        fault, outcome = self.store / "faults" / method, Refusal(StatusCode.OK, "")
        planned, began = "", time.time()
        with suppress(FileNotFoundError):
            planned = fault.read_text().strip()
        try:
            if planned not in {"", "lost"}:
                code, text = planned.split(" ", 1)
                raise Refusal(StatusCode[code], text)
            with self.locked():
                self.check_secrets(method, request)
                response = getattr(self, method)(request)
            if planned == "lost":
                raise Refusal(StatusCode.UNAVAILABLE, "the answer was lost")
            return response or csi.Empty()
        except Refusal as refusal:
            outcome = refusal
            context.abort(refusal.code, refusal.text)
        finally:
            sent = " ".join(str(request).split())
            line = {"method": method, "node": self.options.node, "request": sent, "code": outcome.code.name}
            with open(self.store / "calls", "a") as calls:
                print(json.dumps(line | {"error": outcome.text, "began": began, "time": time.time()}), file=calls)

    def check_secrets(self, method: str, request: Any) -> None:
        has_field = hasattr(request, "secrets") and method != "ListVolumes"
        if self.options.password and has_field and request.secrets.get("password") != self.options.password:
            raise Refusal(StatusCode.UNAUTHENTICATED, "the password is wrong")

    def volume(self, volume_id: str) -> dict[str, Any]:
        if volume_id not in self.state["volumes"]:
            raise Refusal(StatusCode.NOT_FOUND, f"there is no volume {volume_id}")
        return self.state["volumes"][volume_id]

    def described(self, volume_id: str) -> Any:
        volume = self.volume(volume_id)
        topology = [{"segments": {"zone": volume["zone"]}}] if volume["zone"] else []
        return csi.Volume(
            volume_id=volume_id,
            capacity_bytes=volume["bytes"],
            volume_context={"array": "one"},
            accessible_topology=topology,
            content_source=volume.get("source"),
        )

    def Probe(self, _: Any) -> Any:
        return csi.ProbeResponse(ready={"value": True})

    def GetPluginInfo(self, _: Any) -> Any:
        return csi.PluginInfo(name="strict.test", vendor_version="1.0")

    def GetPluginCapabilities(self, _: Any) -> Any:
        own = capabilities(1, *([2] if self.options.zone else []))
        if self.options.offline:
            own.capabilities.add(expansion={"number": 2})
        return own

    def ControllerGetCapabilities(self, _: Any) -> Any:
        return capabilities(1, 3, 5, 6, 7, 9, *([] if self.options.no_attach else [2]))

    def NodeGetCapabilities(self, _: Any) -> Any:
        return capabilities(1, 3)

    def NodeGetInfo(self, _: Any) -> Any:
        topology = {"segments": {"zone": self.options.zone}} if self.options.zone else None
        return csi.NodeInfo(
            node_id=self.options.node, max_volumes_per_node=self.options.max_volumes, accessible_topology=topology
        )

    def CreateVolume(self, request: Any) -> Any:
        volume_id, source = f"vol-{request.name}", request.volume_content_source
        if volume_id not in self.state["volumes"]:
            directory = self.store / "volumes" / volume_id
            origin = source.snapshot.id or source.volume.id
            if origin and not (self.store / "volumes" / origin).exists():
                raise Refusal(StatusCode.NOT_FOUND, f"there is no {origin}")
            if origin:
                copy(self.store / "volumes" / origin, directory)
            else:
                directory.mkdir(parents=True)
                directory.chmod(0o777)
            wanted = [*request.accessibility_requirements.preferred, *request.accessibility_requirements.requisite]
            self.state["volumes"][volume_id] = {
                "bytes": request.capacity_range.required_bytes,
                "zone": wanted[0].segments["zone"] if wanted else "",
                "source": {"snapshot" if source.snapshot.id else "volume": {"id": origin}} if origin else None,
                "attached": [],
                "staged": {},
                "published": {},
            }
        return csi.CreateVolumeResponse(volume=self.described(volume_id))

    def DeleteVolume(self, request: Any) -> None:
        if volume := self.state["volumes"].get(request.id):
            require(not volume["attached"] and not volume["staged"], "the volume is in use")
            shutil.rmtree(self.store / "volumes" / request.id)
            del self.state["volumes"][request.id]

    def ValidateVolumeCapabilities(self, request: Any) -> Any:
        self.volume(request.volume_id)
        if any(it.HasField("block") for it in request.volume_capabilities):
            return csi.ValidateResponse(message="there are no block devices")
        return csi.ValidateResponse(confirmed={"volume_capabilities": request.volume_capabilities})

    def ListVolumes(self, _: Any) -> Any:
        volumes = self.state["volumes"].items()
        entries = [{"volume": self.described(id), "status": {"published_node_ids": it["attached"]}} for id, it in volumes]
        return csi.ListVolumesResponse(entries=entries)

    def ControllerPublishVolume(self, request: Any) -> Any:
        require(not self.options.no_attach, "this plugin does not attach")
        attached = self.volume(request.volume_id)["attached"]
        is_shared = request.volume_capability.access_mode.mode not in SINGLE_NODE_MODES
        require(is_shared or set(attached) <= {request.node_id}, f"the volume is attached to {attached}")
        attached[:] = sorted({*attached, request.node_id})
        return csi.ControllerPublishResponse(publish_context={"device": f"{request.volume_id}@{request.node_id}"})

    def ControllerUnpublishVolume(self, request: Any) -> None:
        require(not self.options.no_attach, "this plugin does not attach")
        volume = self.volume(request.volume_id)
        if request.node_id in volume["attached"]:
            volume["attached"].remove(request.node_id)
            if request.node_id in volume["staged"]:
                volume["taken_from"] = request.node_id
                take_away(self.store / "volumes" / request.volume_id)

    def ControllerExpandVolume(self, request: Any) -> Any:
        volume = self.volume(request.volume_id)
        require(not (self.options.offline and volume["attached"]), "the volume is attached")
        volume["bytes"] = max(volume["bytes"], request.capacity_range.required_bytes)
        return csi.ControllerExpandResponse(capacity_bytes=volume["bytes"], node_expansion_required=True)

    def CreateSnapshot(self, request: Any) -> Any:
        snapshot_id, volume = f"snap-{request.name}", self.volume(request.source_volume_id)
        if snapshot_id not in self.state["snapshots"]:
            copy(self.store / "volumes" / request.source_volume_id, self.store / "volumes" / snapshot_id)
            self.state["snapshots"][snapshot_id] = {
                "snapshot_id": snapshot_id,
                "source_volume_id": request.source_volume_id,
                "size_bytes": volume["bytes"],
                "creation_time": {"seconds": 1_700_000_000},
                "ready_to_use": True,
            }
        return csi.SnapshotEntry(snapshot=self.state["snapshots"][snapshot_id])

    def DeleteSnapshot(self, request: Any) -> None:
        if self.state["snapshots"].pop(request.id, None):
            shutil.rmtree(self.store / "volumes" / request.id)

    def ListSnapshots(self, _: Any) -> Any:
        return csi.ListSnapshotsResponse(entries=[{"snapshot": it} for it in self.state["snapshots"].values()])

    def NodeStageVolume(self, request: Any) -> None:
        volume, node, path = self.volume(request.volume_id), self.options.node, request.staging_target_path
        if not self.options.no_attach:
            require(node in volume["attached"], "the volume is not attached")
            require(request.publish_context.get("device") == f"{request.volume_id}@{node}", "the device is wrong")
        require(volume["zone"] in {"", self.options.zone}, "the volume is in another zone")
        require(os.path.isdir(path), "the staging directory is missing")
        if not self.options.fuse:
            bind(str(self.store / "volumes" / request.volume_id), path, read_only=False)
        elif not is_mounted(path):
            checked(fuse.mount(LIBC, path))
        volume["staged"][node] = path

    def NodeUnstageVolume(self, request: Any) -> None:
        volume = self.volume(request.volume_id)
        require(self.options.node not in volume["published"].values(), "the volume is published")
        unbind(request.path)
        volume["staged"].pop(self.options.node, None)

    def NodePublishVolume(self, request: Any) -> None:
        volume, path = self.volume(request.volume_id), request.target_path
        require(is_mounted(request.staging_target_path), "the volume is not staged")
        require(os.path.isdir(os.path.dirname(path)), "the parent of the target is missing")
        fenced = {volume.get("taken_from"), (self.store / "off").exists() and (self.store / "off").read_text()}
        others = {it for it, node in volume["published"].items() if it != path and node not in fenced}
        is_shared = request.volume_capability.access_mode.mode not in SINGLE_NODE_MODES
        require(is_shared or not others, f"a second user beside {others}")
        Path(path).mkdir(exist_ok=True)
        bind(request.staging_target_path, path, read_only=request.readonly)
        volume["published"][path] = self.options.node

    def NodeUnpublishVolume(self, request: Any) -> None:
        volume = self.volume(request.volume_id)
        unbind(request.path)
        with suppress(FileNotFoundError):
            os.rmdir(request.path)
        volume["published"].pop(request.path, None)

    def NodeExpandVolume(self, request: Any) -> None:
        require(is_mounted(request.volume_path), "the volume is not mounted")


class Method(NamedTuple):
    plugin: Plugin
    descriptor: Any

    def handler(self) -> grpc.RpcMethodHandler:
        decode: Callable[[bytes], Any] = getattr(csi, self.descriptor.input_type.name).FromString
        return grpc.unary_unary_rpc_method_handler(
            lambda request, context: self.plugin.serve(self.descriptor.name, request, context),
            request_deserializer=decode,
            response_serializer=lambda response: response.SerializeToString(),
        )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--store", type=Path, required=True)
    parser.add_argument("--node", required=True, help="the ID of this node in the storage")
    parser.add_argument("--endpoint", default=os.environ.get("CSI_ENDPOINT"))
    parser.add_argument("--zone", default="")
    parser.add_argument("--max-volumes", type=int, default=0)
    parser.add_argument("--password", default="", help="the secret `password` that calls must have")
    parser.add_argument("--no-attach", action="store_true", help="like a file server, it cannot take a volume away")
    parser.add_argument("--offline", action="store_true", help="it expands only volumes that no node has")
    parser.add_argument("--fuse", action="store_true", help="its mounts are empty, and die with it")
    options = parser.parse_args()
    options.store.mkdir(exist_ok=True)
    plugin, server = Plugin(options), grpc.server(ThreadPoolExecutor(4))
    for service in csi.DESCRIPTOR.services_by_name.values():
        handlers = {method.name: Method(plugin, method).handler() for method in service.methods}
        server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler(service.full_name, handlers)])
    server.add_insecure_port(options.endpoint)
    server.start()
    server.wait_for_termination()


if __name__ == "__main__":
    main()
