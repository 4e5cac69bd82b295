"""runc's CLI for a shim: ``python -P adapter.py SHIM --root DIRECTORY VERB … ID``."""

import argparse
import base64
import contextlib
import os
import secrets
import signal
import sys
from pathlib import Path

import orjson

if __name__ == "__main__":  # before any other release on the path
    sys.path.insert(0, __file__.rpartition("/sextant/")[0])

from sextant._shared.foundation.files.trees import remove_tree
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.containers.runtime.shim.process_proxy import ProcessProxy
from sextant._systems.containers.runtime.shim.task import ShimError, Task


def _any(kind: str, document: bytes) -> JSONObject:
    return {"typeUrl": f"types.containerd.io/opencontainers/runtime-spec/1/{kind}", "value": base64.b64encode(document)}


def _delete(task: Task) -> None:
    try:
        if task.call("State")["status"] != "STOPPED":
            task.call("Kill", signal=signal.SIGKILL, all=True)
            task.call("Wait")
        task.call("Delete")
    except ShimError:
        try:
            task.clean_up()
        except ShimError as error:  # as when it never got so far as to make anything
            sys.stderr.write(f"failed to clean up after the shim: {error}\n")
    with contextlib.suppress(ShimError):  # it may end before it answers
        task.call("Shutdown")
    remove_tree(task.directory)


def _act(task: Task, given: argparse.Namespace) -> None:
    match given.verb:
        case "create":
            task.start_shim(Path(given.bundle))
            process = ProcessProxy(task, "", given.console_socket)
            task.call("Create", bundle=given.bundle, **process.streams)
            process.detach(Path(given.pid_file))
        case "exec":
            name = secrets.token_hex(8)
            process = ProcessProxy(task, name, given.console_socket)
            task.call("Exec", execId=name, spec=_any("Process", Path(given.process).read_bytes()), **process.streams)
            task.call("Start", execId=name)
            process.detach(Path(given.pid_file))
        case "start":
            task.call("Start")
        case "update":
            task.call("Update", resources=_any("LinuxResources", Path(given.resources).read_bytes()))
        case "state":
            sys.stdout.buffer.write(orjson.dumps({"status": task.call("State")["status"].lower()}))
        case "delete":
            _delete(task)


def main() -> int:
    # descriptors that the monitor let through would be held for the life of the process
    os.closerange(3, os.sysconf("SC_OPEN_MAX"))
    parser = argparse.ArgumentParser(description=__doc__)
    for name in ("shim", "verb", "id"):
        parser.add_argument(name)
    for name in ("root", "log", "log-format", "bundle", "pid-file", "console-socket", "process", "resources"):
        parser.add_argument(f"--{name}", default="")
    for name in ("detach", "force"):
        parser.add_argument(f"--{name}", action="store_true")
    given = parser.parse_args()
    try:
        _act(Task(given.shim, Path(given.root, given.id)), given)
    except (ShimError, OSError) as error:
        if given.log:
            Path(given.log).write_bytes(orjson.dumps({"level": "error", "msg": str(error)}))
        sys.stderr.write(f"{error}\n")
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
