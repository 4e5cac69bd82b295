"""Pods with ``runtimeClassName: wasm``."""

import json
import struct

import pytest

from sextant._shared.images.oci.layout import FileEntry, write_archive, write_layer
from sextant._shared.images.oci.platform import Platform
from tests.support.clusters import needs_kubectl, needs_node, until
from tests.support.wasmmodules import ENDLESS, call, data

pytestmark = [*needs_kubectl, *needs_node, pytest.mark.xdist_group("node-cluster"), pytest.mark.timeout(300)]

NEWLINE = b"\n"
IMAGE = "sextant.local/wasi:1"


def program(body):
    return FileEntry(
        f"""(module
      (import "wasi_snapshot_preview1" "environ_get" (func $environment (param i32 i32) (result i32)))
      (import "wasi_snapshot_preview1" "fd_write" (func $write (param i32 i32 i32 i32) (result i32)))
      (import "wasi_snapshot_preview1" "path_create_directory" (func $mkdir (param i32 i32 i32) (result i32)))
      (import "wasi_snapshot_preview1" "proc_exit" (func $exit (param i32)))
      (memory (export "memory") 1) {data(0, struct.pack("<II", 1024, 2000) + b"../x")} {data(3023, NEWLINE)}
      (func (export "_start") {body} return))""".encode()
    )


def test_programs_see_their_own_world_and_end_with_their_codes(pods, tmp_path):
    files = {
        "env.wasm": program(call("environment", 64, 1024) + call("write", 1, 0, 1, 32) + call("exit", 7)),
        "write.wasm": program(f"(call $exit {call('mkdir', 3, 11, 1)})"),
        "leave.wasm": program(f"(call $exit {call('mkdir', 3, 8, 4)})"),
        "trap.wasm": program("unreachable"),
    }
    write_archive(tmp_path / "i.tar", [write_layer(files)], name=IMAGE, config={}, platform=Platform("wasip1", "wasm"))
    assert pods.cluster.sextant("image load", str(tmp_path / "i.tar")).code == 0
    pods.ok(
        "create configmap modules",
        f"--from-literal=loop.wasm={program(call('write', 1, 0, 1, 32) + ENDLESS).data.decode()}",
    )
    containers = {
        "env": {"env": [{"name": "PYTHONHOME", "value": "größe"}], "securityContext": {"runAsUser": 1000}},
        "write": {},
        "frozen": {"command": ["write.wasm"], "securityContext": {"readOnlyRootFilesystem": True}},
        "leave": {},
        "trap": {},
        "loop": {"command": ["/more/loop.wasm"], "volumeMounts": [{"name": "more", "mountPath": "/more"}]},
    }
    spec = {
        "runtimeClassName": "wasm",
        "restartPolicy": "Never",
        "terminationGracePeriodSeconds": 600,
        "volumes": [{"name": "more", "configMap": {"name": "modules"}}],
        "containers": [
            {"name": name, "image": IMAGE, "command": [f"/{name}.wasm"], **more} for name, more in containers.items()
        ],
    }
    pods.apply(json.dumps({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p"}, "spec": spec}))

    def codes():
        statuses = pods.get("pod/p")["status"].get("containerStatuses", ())
        return {one["name"]: one["state"]["terminated"]["exitCode"] for one in statuses if "terminated" in one["state"]}

    until(lambda: len(codes()) >= 5, 90)
    not_permitted, read_only = 63, 29  # wasmtime tells EROFS as an I/O error
    assert codes() == {"env": 7, "write": 0, "frozen": read_only, "leave": not_permitted, "trap": 134}, pods.ok(
        "logs p -c env"
    )
    assert "PYTHONHOME=größe" in pods.ok("logs p -c env").split("\0")
    until(lambda: pods("logs p -c loop").out, 60)
    assert "no programs to execute" in pods.fails("exec p -c loop -- ls")
    pods.ok("delete pod p --timeout=30s")
