"""The CRI's own validation suite on our runtime and on containerd, offline: its images are imitated with busybox.

Needs root, a C compiler and ``critest`` (``$SEXTANT_CRITEST``, which may carry flags). Its output goes to
standard error. Those that pull by a fixed digest, or mask a command of the shell, cannot pass.
"""

import os
import shlex
import subprocess
import sys
from collections import Counter
from collections.abc import Iterable

import orjson

from bench import Result, Scenario
from bench._machine import scratch
from bench._peers import program
from bench.containers._runtimes import OURS, PEER, Images, machine
from sextant._shared.images.oci.layout import FileEntry
from sextant._shared.images.oci.platform import host_platform

_SERVER = b"#!/bin/sh\necho $$ >/var/run/nginx.pid; echo httpd >&2; trap exit TERM; httpd -f -p $PORT -h / & wait\n"
_EFFECTIVE_UID = b'#include <stdio.h>\n#include <unistd.h>\nint main() { printf("Effective uid: %d\\n", geteuid()); }'


def suite_images() -> Images:
    images = Images()
    for name in ("latest:latest", "tag:test", "tag:all", "1:latest", "2:latest", "3:latest"):
        images.add(f"test-image-{name}")
    images.add("pause:3.9")
    missing = {
        "bin/pgrep": b'pidof "$1"',
        "bin/ipcs": b"awk 'NR > 1 { print $2 }' /proc/sysvipc/shm",
    }  # in Debian's build
    images.add("busybox:1.29-2", {name: FileEntry(b"#!/bin/sh\n" + text, 0o755) for name, text in missing.items()})
    for tag in "123":
        images.add(f"test-image-tags:{tag}", Labels={})
    for name, user in {
        "uid": "1002",
        "username": "www-data",
        "uid-group": "1003:1004",
        "username-group": "www-data:1004",
    }.items():
        images.add(f"test-image-user-{name}:latest", User=user)
    users = {
        "etc/passwd": FileEntry(b"root:x:0:0::/:\ndefault-user:x:1000:1000::/:\n"),
        "etc/group": FileEntry(b"root:x:0:\ndefault-user:x:1000:\ngroup-defined-in-image:x:50000:default-user\n"),
    }
    images.add("test-image-predefined-group:latest", users, User="1000")
    server = {"bin/nginx": FileEntry(_SERVER, 0o755), "index.html": FileEntry(b"hello")}
    for name, port in {
        "nginx:1.14-2": 80,
        "httpd:2.4.39-4": 80,
        f"hostnet-nginx-{host_platform().architecture}:latest": 12003,
    }.items():
        images.add(name, server, Cmd=["nginx", "master process"], Env=[f"PORT={port}", "PATH=/bin"])
    with scratch() as directory:
        subprocess.run(["cc", "-static", "-xc", "-o", directory / "nnp", "-"], input=_EFFECTIVE_UID, check=True)
        images.add("nonewprivs:1.3", {"nnp": FileEntry((directory / "nnp").read_bytes(), 0o4755)}, Cmd=["/nnp"])
    return images


def passed(command: list[str], images: Images) -> int:
    with machine(command, images) as where:
        report, endpoint = where.socket.with_name("report.json"), f"unix://{where.socket}"
        flags = [f"--runtime-endpoint={endpoint}", f"--image-endpoint={endpoint}", f"--ginkgo.json-report={report}"]
        critest = shlex.split(os.environ.get("SEXTANT_CRITEST", "critest"))
        subprocess.run([*where.enter, "env", "TMPDIR=/run", *critest, *flags], stdout=sys.stderr, check=False)
        tests = [one for one in orjson.loads(report.read_bytes())[0]["SpecReports"] if one["LeafNodeText"]]
    for test in (one for one in tests if one["State"] not in ("passed", "skipped")):
        print(f"failed: {test['LeafNodeText']}: {' '.join(test['Failure']['Message'].split())[:300]}", file=sys.stderr)
    states = Counter(one["State"] for one in tests)
    print(f"{shlex.join(command)}: {dict(states)}", file=sys.stderr)
    return states["passed"]


def measure() -> Iterable[Result]:
    images = suite_images()
    ours, peer = passed(OURS, images), passed([PEER], images) if PEER else None
    yield Result("critest", ours, "passed", "the others fail or are skipped", peer, label="Tests of critest")


def scenarios() -> Iterable[Scenario]:
    yield Scenario("validation", "how many of critest's tests pass", measure, (program("containerd", PEER),))
