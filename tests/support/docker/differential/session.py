"""Plays the steps of one sequence on one engine.

No observation depends on timing: after each change, the session waits until every job has ended and every server is
ready. Events are compared at the sequence's end, when all have come.
"""

import base64
import contextlib
import io
import json
import socket
import stat
import tarfile
import threading
import time
from collections import Counter, defaultdict
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPException
from typing import Any
from urllib.parse import unquote, urlsplit

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.linux.netns import open_socket
from tests.support.docker.client import Reply
from tests.support.docker.differential.generator import STOPPED, State, Step
from tests.support.docker.differential.settings import SERVER, VIEWS
from tests.support.docker.differential.spellings import framed
from tests.support.docker.differential.symbols import Symbols, in_order
from tests.support.docker.engines import Engine
from tests.support.rootless import OUTSIDE

CLOCK = SystemClock()
SETTLING_SECONDS = 20
ORDERED_ACTIONS = {"create", "start", "die", "pause", "rename", "update", "commit", "destroy"}
"""Docker reports other actions, such as ``kill`` and ``stop``, before or after ``die``."""
PRUNING = threading.Lock()
"""Docker refuses a second prune while one runs."""
STARTS = ("container_start", "container_restart")
FOLLOWED_VARIANTS = ("name with slash", "escaped slash")
"""Docker redirects these. Sextant serves a container's name with its slash at once, as releases have done."""
UNORDERED_REPLIES = ("network_list", "image_list")
LOOK = "exec 2>&1\n" + "\n".join(f"echo '=={name}'; ({script})" for name, script in VIEWS.items())


def archive_entries(data: bytes) -> list[str]:
    lines = []
    with tarfile.open(fileobj=io.BytesIO(data)) as archive:
        for entry in archive:
            content = archive.extractfile(entry).read() if entry.isfile() else entry.linkname
            mode = stat.S_IMODE(entry.mode)
            lines.append(f"{entry.name} {entry.type.decode()} {mode:o} {entry.uid}:{entry.gid} {content!r}")
    return lines


def content_of(step: Step, reply: Reply) -> dict[str, Any]:
    media_type = reply.headers.get_content_type()
    if reply.status == 301:
        return {"location": unquote(reply.headers["Location"])}
    if not reply.body:
        return {}
    if reply.status >= 400:
        return {f"message of {reply.status}": reply.message if media_type == "application/json" else reply.text}
    if step.operation in ("image_build", "image_pull"):
        return {"failed": any("errorDetail" in line for line in reply.documents)}
    if step.operation == "changes":
        return {"body": sorted(f"{'CAD'[change['Kind']]} {change['Path']}" for change in reply.json or ())}
    if step.operation == "container_list":
        running = [one for one in reply.json if one["State"] not in STOPPED]
        stopped = [one for one in reply.json if one["State"] in STOPPED]
        return {"order": [one["Id"] for one in reply.json], "running": running, "stopped": stopped}
    if media_type == "application/json":
        return {"body": reply.json}
    if media_type == "application/x-tar":
        return {"entries": archive_entries(reply.body)}
    out, err = (stream.decode(errors="replace") for stream in reply.streams)
    return {"media type": media_type, "is framed": out != reply.text, "stdout": out, "stderr": err}


class Session:
    def __init__(self, engine: Engine, prefix: str, number: int) -> None:
        self.engine = engine
        self.prefix = prefix
        self.symbols = Symbols(prefix, number, str(engine.cluster.data_dir))
        self.state: State = {kind: {} for kind in ("containers", "execs", "images", "networks", "volumes")}
        self.events: dict[str, Any] = {}
        self._starts: Counter[str] = Counter()
        self._failed_starts: list[tuple[float, float]] = []
        self._mounted_volumes: set[str] = set()

    @contextlib.contextmanager
    def opened(self) -> Iterator[None]:
        """At the end, remove what the sequence has left, and fill ``events``."""
        last = f"{self.prefix}-last"
        with self.engine.stream("GET", "/events", since=f"{CLOCK.now():.9f}") as lines, ThreadPoolExecutor(1) as thread:
            reading = thread.submit(self._read_events, lines, last)
            try:
                yield
            finally:
                self._remove_containers()
                self.engine.ok("POST", "/volumes/create", {"Name": last})
                self._remove_the_rest()
            self.events = self._summary(reading.result())

    def play(self, step: Step) -> dict[str, Any]:
        """Return what was observed, in symbols."""
        path, body, query = map(self.symbols.expand, (step.path, step.body, step.query))
        if step.method == "LOOK":
            return self.symbols.abstract(self._look(path))
        if step.framing:
            body, media_type = framed(step.framing, body)
            query["headers"] = {"Content-Type": media_type}
        sent = CLOCK.now()
        try:
            with PRUNING if step.operation.startswith("prune") else contextlib.nullcontext():
                reply = self.engine.request(step.method, path, body, **query)
                if reply.status == 301 and step.variant in FOLLOWED_VARIANTS:
                    path = urlsplit(reply.headers["Location"]).path
                    reply = self.engine.request(step.method, path, body, **query)
        except (HTTPException, OSError) as error:
            return {"status": type(error).__name__}
        if step.operation in STARTS and reply.status >= 400:
            self._failed_starts.append((sent, CLOCK.now()))
        seen = {"status": reply.status, **content_of(step, reply)}
        if header := reply.headers["X-Docker-Container-Path-Stat"]:
            seen["stat"] = json.loads(base64.b64decode(header))
        if step.method not in ("GET", "HEAD"):
            self._note(step, path, reply)
            self._settle()
            seen["state"] = self.state
        seen = self.symbols.abstract(seen)
        if step.operation in UNORDERED_REPLIES and seen.get("body"):
            seen["body"] = in_order(seen["body"])
        return seen

    def _note(self, step: Step, path: str, reply: Reply) -> None:
        subject = step.path.rpartition("/")[0].rpartition("/")[2]
        if reply.status == 201 and reply.body and "Id" in reply.json:
            symbol = self.symbols.learn(reply.json["Id"])
            if step.operation == "exec_create":
                self.state["execs"][symbol] = "created"
        elif step.operation == "exec_start" and subject in self.state["execs"]:
            self.state["execs"][subject] = "tried"
        elif step.operation in STARTS and reply.status == 204:
            self._starts[self.engine.request("GET", f"{path.rpartition('/')[0]}/json").json.get("Id")] += 1

    def _containers(self) -> list[dict]:
        return self.engine.ok("GET", "/containers/json", all=1, filters={"name": [self.prefix]})

    def _names(self, kind: str) -> list[str]:
        if kind == "images":
            images = self.engine.ok("GET", "/images/json", filters={"reference": [f"{self.prefix}*"]})
            return [tag.removesuffix(":latest") for image in images for tag in image["RepoTags"]]
        found = self.engine.ok("GET", f"/{kind}", filters={"name": [self.prefix]})
        return [one["Name"] for one in (found["Volumes"] if kind == "volumes" else found) or ()]

    def _settle(self) -> None:
        deadline = CLOCK.monotonic() + SETTLING_SECONDS
        while True:
            statuses = {listed["Names"][0][1:]: self._status(listed) for listed in self._containers()}
            if "changing" not in statuses.values() or CLOCK.monotonic() > deadline:
                break
            time.sleep(0.03)
        others = {kind: dict.fromkeys(self._names(kind), "exists") for kind in ("images", "networks", "volumes")}
        self.state |= self.symbols.abstract({"containers": statuses, **others})

    def _status(self, listed: dict) -> str:
        path = f"/containers/{listed['Id']}"
        self._mounted_volumes |= {mount["Name"] for mount in listed["Mounts"] or () if mount.get("Name")}
        reply = self.engine.request("GET", f"{path}/json")
        if reply.status != 200:
            return "changing"
        container = reply.json
        status = container["State"]["Status"]
        if status == "running":
            output = self.engine.request("GET", f"{path}/logs", stdout=1).body
            is_ready = SERVER in container["Args"] and output.count(b"ready") >= self._starts[listed["Id"]]
            is_steady = is_ready and "health: starting" not in listed["Status"]
        elif status == "exited":
            is_steady = not container["HostConfig"]["AutoRemove"]
        else:
            is_steady = status in ("created", "paused")
        return status if is_steady and status == listed["State"] else "changing"

    def _look(self, path: str) -> dict[str, Any]:
        reply = self.engine.request("GET", f"{path}/json")
        if reply.status != 200 or reply.json["State"]["Status"] != "running":
            return {"status": "not running"}
        seen = {"status": 200}
        for section in self.engine.exec(reply.json["Id"], self.symbols.expand(LOOK)).out.split("==")[1:]:
            name, *lines = self.symbols.abstract(section).splitlines()
            seen[name] = sorted(lines)
        if bindings := (reply.json["NetworkSettings"]["Ports"] or {}).get("8080/tcp"):
            port = int(bindings[0]["HostPort"])
            is_public = bindings[0]["HostIp"] != "127.0.0.1"
            seen["served on loopback"] = self._is_served("127.0.0.1", port)
            seen["served elsewhere as inspect says"] = self._is_served(OUTSIDE, port) == is_public
        return seen

    def _is_served(self, address: str, port: int) -> bool:
        with open_socket(self.engine.network_namespace, socket.AF_INET, socket.SOCK_STREAM) as connection:
            connection.settimeout(10)
            try:
                connection.connect((address, port))
                connection.sendall(b"GET /name HTTP/1.0\r\n\r\n")
                return connection.recv(4) == b"HTTP"
            except OSError:
                return False

    def _remove_containers(self) -> None:
        for container in self._containers():
            self.engine.request("DELETE", f"/containers/{container['Id']}", force=1, v=1)

    def _remove_the_rest(self) -> None:
        for kind in ("networks", "volumes", "images"):
            for name in self._names(kind):
                self.engine.request("DELETE", f"/{kind}/{name}")
        for name in self._mounted_volumes:
            self.engine.request("DELETE", f"/volumes/{name}")
        with PRUNING:
            self.engine.request("POST", "/images/prune", filters={"label": [f"sequence={self.prefix}"]})

    @staticmethod
    def _read_events(lines, last: str) -> list[dict]:
        events = []
        for event in map(json.loads, lines):
            if event["Actor"]["ID"] == last:
                return events
            events.append(event)
        raise ConnectionError("the stream of events has ended")

    def _summary(self, events: list[dict]) -> dict[str, Any]:
        """Return the sequence's own events by type and action, and the order of each container's main events."""
        by_action, order = defaultdict(list), defaultdict(list)
        for event in self.symbols.abstract(events):
            actor, attributes = event["Actor"]["ID"], event["Actor"]["Attributes"] or {}
            names = f"{actor} {attributes.get('name')} {attributes.get('container')}"
            if "@@" not in names and "<id " not in names:
                continue
            action, _, detail = event["Action"].partition(":")
            is_of_failed_start = any(begin < event["timeNano"] / 1e9 < end for begin, end in self._failed_starts)
            if is_of_failed_start and event["Type"] in ("network", "volume"):
                action += " in a failed start"
            if "execDuration" in attributes:
                attributes["execDuration"] = "<seconds>"
            by_action[f"{event['Type']} {action}"].append({"Name": actor, "detail": detail[:40], **attributes})
            if event["Type"] == "container" and action in ORDERED_ACTIONS:
                order[actor].append(action)
        summary = {action: in_order(found) for action, found in by_action.items()}
        return summary | {"order": {actor: " ".join(actions) for actor, actions in order.items()}}
