"""The project under test: two services that append numbered records to each of their volumes, ten times a second.

One run of a service's process is a *tenure*. The first writer of an empty volume gives it a name, its *generation*,
so a service that starts on a new volume in place of its old one is recognized. After a writer has stored a record, it
acknowledges it through a named pipe. The pipe is mounted read-only, so Sextant does not count it as data.
"""

import contextlib
import json
import os
import threading
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from sextant._shared.images.oci.layout import FileEntry, write_archive, write_layer
from tests.support.docker.images import PATH, layer_of
from tests.support.ownership.machine import Machine

IMAGE = "sextant.local/writer:1"
NAMED = "db/named"
BOUND = "files/bound"
ANONYMOUS = ("db/anonymous", "db/declared", "files/anonymous", "files/declared")
"""Those called ``declared`` come from the image's ``VOLUME``."""
VOLUMES = (NAMED, BOUND, *ANONYMOUS)
SERVICES = ("db", "files")
ONE_OFF = "one-off"
"""The start of a one-off container's tenure. It may write beside the service."""

# Called as `writer start SERVICE FOLDER...` or `writer once SERVICE FOLDER`. A serving writer starts no other process,
# and has its tenure in its command line. Each record begins a line, as a full disk can cut the last one short.
WRITER = rb"""#!/bin/sh
mode=$1 service=$2
shift 2
read random </proc/sys/kernel/random/uuid
case $mode in
    start) exec sh /writer serve $service ${random%%-*} "$@" ;;
    once) tenure=one-off-${random%%-*} ;;
    serve) tenure=$1; shift; trap is_ending=1 TERM ;;
esac
folders=$* number=0
exec 3>/witness/acknowledgements 4</witness/silence

write() {
    number=$((number + 1))
    for folder in $folders; do
        [ -s /$folder/generation ] || echo $tenure-$folder >/$folder/generation || continue
        read generation </$folder/generation &&
            printf '\n%s' $tenure:$number. >>/$folder/records &&
            echo $service/$folder $generation $tenure $number >&3
    done 2>/dev/null
}

write
[ $mode = once ] && exit
until [ "$is_ending" ]; do
    read -t 0.1 <&4
    write
done
# Like a database, it writes once more while it shuts down.
read -t 0.2 <&4
write
exit 0
"""


def write_image(archive: Path) -> None:
    layers = [layer_of(IMAGE), write_layer({"writer": FileEntry(WRITER, 0o755)})]
    write_archive(archive, layers, name=IMAGE, config={"Env": [PATH], "Volumes": {"/declared": {}}})


def _service(name: str, folder: str, source: str, restart: str) -> dict:
    return {
        "image": IMAGE,
        "command": ["sh", "/writer", "start", name, folder, "anonymous", "declared"],
        "volumes": [f"{source}:/{folder}", "/anonymous", "./witness:/witness:ro"],
        "restart": restart,
        "stop_grace_period": "5s",
    }


def write_project(folder: Path) -> None:
    (folder / "bound").mkdir(parents=True)
    (folder / "witness").mkdir()
    for name in ("acknowledgements", "silence"):
        os.mkfifo(folder / "witness" / name)
        (folder / "witness" / name).chmod(0o666)
    services = {
        "db": _service("db", "named", "data", "always"),
        "files": _service("files", "bound", "./bound", "unless-stopped"),
    }
    (folder / "compose.yaml").write_text(json.dumps({"services": services, "volumes": {"data": {}}}, indent=2))


@dataclass(frozen=True)
class Writer:
    """A service's process."""

    pid: int
    service: str
    tenure: str

    @property
    def volumes(self) -> list[str]:
        return [volume for volume in VOLUMES if volume.startswith(f"{self.service}/")]

    def folder_of(self, volume: str) -> Path:
        """Return the folder that this process has mounted, wherever Sextant keeps it."""
        return Path(f"/proc/{self.pid}/root") / volume.partition("/")[2]


def writers_on(machine: Machine) -> list[Writer]:
    processes = machine.processes().items()
    return [Writer(pid, words[3], words[4]) for pid, words in processes if words[:3] == ["sh", "/writer", "serve"]]


@dataclass(frozen=True)
class Acknowledgement:
    volume: str
    generation: str
    tenure: str
    number: str

    @property
    def record(self) -> str:
        return f"{self.tenure}:{self.number}."


class Witness:
    """Receives the acknowledgements of all writers in one order, and notes when two copies of a service overlap.

    They overlap if a tenure acknowledges a record after a later one has begun, or if both are in the process table.
    """

    def __init__(self, machine: Machine) -> None:
        self.overlaps: list[str] = []
        self._machine = machine
        self._tenures: dict[str, list[str]] = {service: [] for service in SERVICES}
        self._received: list[Acknowledgement] = []
        self._has_caught_up = threading.Event()
        self._pipe = -1

    @contextlib.contextmanager
    def listening(self) -> Iterator[None]:
        folder = self._machine.project / "witness"
        self._pipe = os.open(folder / "acknowledgements", os.O_RDWR)
        silence = os.open(folder / "silence", os.O_RDWR)  # The writers wait on it in place of running `sleep`.
        thread = threading.Thread(target=self._listen, daemon=True)
        thread.start()
        try:
            yield
        finally:
            os.write(self._pipe, b"end\n")
            thread.join()
            os.close(self._pipe)
            os.close(silence)

    def take(self) -> list[Acknowledgement]:
        """Return all that was acknowledged since the last call."""
        self._has_caught_up.clear()
        os.write(self._pipe, b"mark\n")
        assert self._has_caught_up.wait(60), "the witness has stopped listening"
        taken = self._received[:]
        del self._received[: len(taken)]
        return taken

    def look_at_processes(self) -> list[Writer]:
        writers = writers_on(self._machine)
        for service in SERVICES:
            copies = [writer for writer in writers if writer.service == service]
            if len(copies) > 1:
                self.overlaps.append(f"the process table has {copies}")
        return writers

    def _listen(self) -> None:
        with open(self._pipe, closefd=False) as lines:
            while (line := lines.readline()) != "end\n":
                if line == "mark\n":
                    self._has_caught_up.set()
                else:
                    self._receive(Acknowledgement(*line.split()))

    def _receive(self, acknowledgement: Acknowledgement) -> None:
        self._received.append(acknowledgement)
        tenure = acknowledgement.tenure
        if tenure.startswith(ONE_OFF):
            return
        service = acknowledgement.volume.partition("/")[0]
        tenures = self._tenures[service]
        if tenure not in tenures:
            tenures.append(tenure)
            self.look_at_processes()
        elif tenure != tenures[-1]:
            self.overlaps.append(f"{service} wrote as {tenure} after it had begun to write as {tenures[-1]}")
