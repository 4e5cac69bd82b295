"""Draws steps. Most name an object in a fitting state; the others a missing one, or one in any state."""

import json
from dataclasses import dataclass, field, replace
from random import Random
from typing import Any

from tests.support.docker.client import tar_of
from tests.support.docker.differential import settings
from tests.support.docker.images import IMAGE

LABELS = {"sequence": "@@"}
OWN = {"label": ["sequence=@@"]}
PATHS = ["/tmp", "/tmp", "/tmp/file", "/opt/.", "/opt/name", "opt/../home", "/var/run", "/mnt/volume", "/absent", ""]
ARCHIVES = {"file": tar_of({"file": b"text"}), "deep": tar_of({"a/b/é": b""}), "no tar": b"x" * 600}
JSON_TYPE = {"Content-Type": "application/json"}
STOPPED = ("created", "exited")

State = dict[str, dict[str, str]]
"""The status of each object, by its kind and name."""


@dataclass(frozen=True)
class Step:
    """A request, or with the method ``LOOK`` a look into a running container and at its published ports."""

    method: str
    path: str
    body: Any = None
    query: dict[str, Any] = field(default_factory=dict)
    variant: str = ""
    operation: str = ""
    framing: str = ""
    """The name of the way in which the body is written, if it is not plain JSON."""

    def __str__(self) -> str:
        body = repr(self.body[:40]) if isinstance(self.body, bytes) else self.body and json.dumps(self.body)
        query = self.query and json.dumps(self.query)
        return " ".join(filter(None, (self.method, self.path, query, body, self.variant and f"({self.variant})")))


def merged(first: dict, second: dict) -> dict:
    nested = {key: merged(first[key], value) for key, value in second.items() if isinstance(first.get(key), dict)}
    return first | second | nested


class Generator:
    def __init__(self, seed: int) -> None:
        self.random = Random(seed)
        self.state: State = {}
        self.is_start_due = False

    def draw(self, state: State) -> Step:
        self.state = state
        operation = self.operation()
        step = replace(operation(self), operation=operation.__name__)
        return self.malformed(step) if self.chance(0.08) else step

    def operation(self):
        containers = self.state["containers"]
        if not self.state["networks"] and self.chance(0.1 if containers else 0.5):
            return Generator.network_create
        if not containers:
            return Generator.container_create
        if self.is_start_due and "created" in containers.values() and self.chance(0.3):
            self.is_start_due = False
            return Generator.container_start
        if "created" in self.state["execs"].values() and self.chance(0.6):
            return Generator.exec_start
        return self.random.choices(list(WEIGHTS), list(WEIGHTS.values()))[0]

    def malformed(self, step: Step) -> Step:
        if "filters" in step.query:
            unknown = step.query["filters"] | {"colour": ["red"]}
            return replace(step, query={"filters": unknown}, variant="unknown filter")
        if not isinstance(step.body, dict) or not step.body:
            return step
        key = self.one(*sorted(step.body.keys() - {"unknown"}))
        variant, body, query = self.one(
            ("wrong type", step.body | {key: 1.5}, {}),
            ("list as body", [1], {}),
            ("cut JSON", json.dumps(step.body).encode()[:-1], {"headers": JSON_TYPE}),
            ("media type", step.body, {"headers": {"Content-Type": "text/plain"}}),
        )
        return replace(step, body=body, query=step.query | query, variant=variant)

    def chance(self, probability: float) -> bool:
        return self.random.random() < probability

    def one(self, *choices):
        return self.random.choice(choices)

    def entry(self, table: dict) -> tuple[str, Any]:
        return self.one(*table.items())

    def flags(self, *names: str) -> dict[str, str]:
        return {name: self.one("1", "true", "0") for name in names if self.chance(0.7)}

    def new(self, kind: str) -> str:
        names = [f"@@-{kind[0]}{number}" for number in range(3)]
        free = [name for name in names if name not in self.state[kind]]
        return free[0] if free and self.chance(0.9) else self.one(*names)

    def existing(self, kind: str, *statuses: str) -> str:
        names = sorted(self.state[kind])
        fitting = [name for name in names if self.state[kind][name] in statuses]
        if not names or self.chance(0.04):
            return "@@-absent"
        return self.one(*fitting) if fitting and self.chance(0.85) else self.one(*names)

    def container(self, *statuses: str) -> str:
        return f"/containers/{self.existing('containers', *statuses)}"

    def image(self) -> str:
        return self.existing("images") if self.state["images"] and self.chance(0.6) else IMAGE

    def listing(self, path: str, *filters: dict, **query) -> Step:
        chosen = self.one({}, *filters)
        return Step("GET", path, query={"filters": OWN | chosen, **query}, variant=" ".join(chosen))

    def container_create(self) -> Step:
        self.is_start_due = True
        is_server = self.chance(0.7)
        script = settings.SERVER if is_server else self.one(*settings.JOBS)
        body = {"Image": self.image(), "Cmd": ["sh", "-c", script], "Labels": LABELS, "HostConfig": {}}
        if not is_server and body["Image"].startswith("@@"):  # a committed server's probe would race with the exit
            body["Healthcheck"] = {"Test": ["NONE"]}
        name = self.new("containers") if self.chance(0.98) else "@@ bad"
        if self.chance(0.25):
            variant, fault = self.entry(settings.FAULTY_CONTAINERS)
            return Step("POST", "/containers/create", merged(body, fault), {"name": name}, variant)
        tables = [settings.CONTAINERS] * self.random.randrange(6)
        if self.chance(0.6):
            tables.append(settings.OF_SERVERS if is_server else settings.OF_JOBS)
        if self.state["networks"] and self.chance(0.7):
            tables.append(settings.NETWORKING)
        for table in tables:
            body = merged(body, self.entry(table)[1])
        return Step("POST", "/containers/create", body, {"name": name})

    def container_start(self) -> Step:
        return Step("POST", f"{self.container('created')}/start")

    def container_stop(self) -> Step:
        query = self.one({}, {"t": "30"}, {"signal": "KILL"}, {"t": "soon"})
        return Step("POST", f"{self.container('running')}/stop", query=query)

    def container_restart(self) -> Step:
        return Step("POST", f"{self.container('running')}/restart")

    def container_kill(self) -> Step:
        name = self.existing("containers", "running")
        signals = ["", "9", "SIGKILL", "NOTHING"]
        if self.state["containers"].get(name) != "paused":  # Docker would resume it, some time after its reply
            signals.append("winch")
        return Step("POST", f"/containers/{name}/kill", query={"signal": self.one(*signals)})

    def container_pause(self) -> Step:
        return Step("POST", f"{self.container('running')}/pause")

    def container_unpause(self) -> Step:
        return Step("POST", f"{self.container('paused')}/unpause")

    def container_wait(self) -> Step:
        name = self.existing("containers", *STOPPED)
        would_block = self.state["containers"].get(name) in ("running", "paused")
        return Step("POST", f"/containers/{name}/wait", query={"condition": "never"} if would_block else {})

    def container_rename(self) -> Step:
        name = self.new("containers") if self.chance(0.8) else self.one("", "@@ bad")
        return Step("POST", f"{self.container()}/rename", query={"name": name})

    def container_update(self) -> Step:
        variant, body = self.entry(settings.UPDATES)
        return Step("POST", f"{self.container()}/update", body, variant=variant)

    def container_remove(self) -> Step:
        return Step("DELETE", self.container(*STOPPED), query=self.flags("force", "v"))

    def container_inspect(self) -> Step:
        return Step("GET", f"{self.container()}/json")

    def container_list(self) -> Step:
        return self.listing(
            "/containers/json",
            {"status": [self.one("running", "exited", "created", "asleep")]},
            {"name": ["c[01]$"]},
            {"exited": ["3"]},
            {"ancestor": [IMAGE]},
            {"network": ["@@-n0"]},
            {"volume": ["@@-v0"]},
            {"health": ["healthy"]},
            {"since": ["@@-c0"]},
            **self.one({}, {"all": "1"}, {"all": "1"}, {"limit": "1"}),
        )

    def inside(self) -> Step:
        return Step("LOOK", self.container("running"))

    def logs(self) -> Step:
        query = self.one({"stdout": "1", "stderr": "1"}, self.flags("stdout", "stderr", "timestamps"))
        query |= self.one({}, {}, {"tail": "0"}, {"tail": "2"}, {"since": "1"}, {"until": "1"}, {"since": "then"})
        return Step("GET", f"{self.container('running', 'exited')}/logs", query=query)

    def attach(self) -> Step:
        return Step("POST", f"{self.container()}/attach", query={"logs": "1", "stdout": "1", **self.flags("stderr")})

    def changes(self) -> Step:
        return Step("GET", f"{self.container()}/changes")

    def archive_get(self) -> Step:
        path = self.one(*PATHS)
        return Step(self.one("GET", "GET", "HEAD"), f"{self.container()}/archive", query={"path": path}, variant=path)

    def archive_put(self) -> Step:
        variant, archive = self.entry(ARCHIVES)
        return Step("PUT", f"{self.container()}/archive", archive, {"path": self.one(*PATHS)}, variant)

    def exec_create(self) -> Step:
        variant, more = self.entry(settings.EXECS)
        body = {"Cmd": ["sh", "-c", "id; pwd; echo $A $TERM >&2; exit 4"], "AttachStdout": True, "AttachStderr": True}
        return Step("POST", f"{self.container('running')}/exec", body | more, variant=variant)

    def exec_start(self) -> Step:
        return Step("POST", f"/exec/{self.existing('execs', 'created')}/start", {"Detach": False})

    def exec_inspect(self) -> Step:
        return Step("GET", f"/exec/{self.existing('execs')}/json")

    def image_commit(self) -> Step:
        changes = self.one("EXPOSE 82", "ENV C=committed", "FLY away")
        query = {"container": self.existing("containers"), "repo": self.new("images"), "changes": changes}
        return Step("POST", "/commit", {"Labels": LABELS}, query | {"comment": "why", "pause": "0"}, changes)

    def image_build(self) -> Step:
        variant, lines = self.entry(settings.DOCKERFILES)
        context = tar_of({"Dockerfile": f"FROM {IMAGE}\n{lines}\n".encode(), "file": b"text"})
        query = {"t": self.new("images"), "labels": LABELS, "nocache": "1", "forcerm": "1"}
        return Step("POST", "/build", context, query, variant)

    def image_tag(self) -> Step:
        query = {"repo": self.new("images")} | self.one({}, {}, {"tag": "2"}, {"tag": "-"}, {"repo": "UPPER"})
        return Step("POST", f"/images/{self.existing('images')}/tag", query=query)

    def image_pull(self) -> Step:
        name = self.one(IMAGE, "127.0.0.1:5000/absent:1", "UPPER")
        return Step("POST", "/images/create", query={"fromImage": name}, variant=name)

    def image_inspect(self) -> Step:
        return Step("GET", f"/images/{self.existing('images')}/json")

    def image_list(self) -> Step:
        return self.listing("/images/json", {"dangling": [self.one("true", "false")]}, {"reference": ["*-i0"]})

    def image_remove(self) -> Step:
        return Step("DELETE", f"/images/{self.existing('images')}", query=self.flags("force"))

    def network_create(self) -> Step:
        variant, more = self.entry(settings.NETWORKS if self.chance(0.85) else settings.FAULTY_NETWORKS)
        return Step("POST", "/networks/create", {"Name": self.new("networks"), "Labels": LABELS} | more, {}, variant)

    def network_connect(self) -> Step:
        variant, endpoint = self.entry(settings.ENDPOINTS)
        body = {"Container": self.existing("containers", "running"), "EndpointConfig": endpoint}
        return Step("POST", f"/networks/{self.existing('networks')}/connect", body, variant=variant)

    def network_disconnect(self) -> Step:
        network = self.existing("networks") if self.chance(0.8) else "bridge"
        return Step("POST", f"/networks/{network}/disconnect", {"Container": self.existing("containers", "running")})

    def network_inspect(self) -> Step:
        return Step("GET", f"/networks/{self.existing('networks')}")

    def network_list(self) -> Step:
        return self.listing("/networks", {"name": ["n0"]}, {"type": ["custom"]}, {"driver": ["host"]})

    def network_remove(self) -> Step:
        return Step("DELETE", f"/networks/{self.existing('networks') if self.chance(0.9) else 'none'}")

    def volume_create(self) -> Step:
        variant, more = self.entry(settings.VOLUMES)
        return Step("POST", "/volumes/create", {"Name": self.new("volumes"), "Labels": LABELS} | more, {}, variant)

    def volume_inspect(self) -> Step:
        return Step("GET", f"/volumes/{self.existing('volumes')}")

    def volume_list(self) -> Step:
        return self.listing("/volumes", {"name": ["v0"]}, {"dangling": [self.one("true", "false", "maybe")]})

    def volume_remove(self) -> Step:
        return Step("DELETE", f"/volumes/{self.existing('volumes')}", query=self.flags("force"))

    def prune(self) -> Step:
        kind, more = self.one(("containers", {}), ("networks", {}), ("volumes", {}), ("volumes", {"all": ["true"]}))
        return Step("POST", f"/{kind}/prune", query={"filters": OWN | more}, variant=kind)


OPERATIONS_BY_WEIGHT = {
    20: "container_create container_inspect",
    10: "container_list inside logs exec_create",
    6: "container_start container_remove archive_get archive_put network_connect network_inspect volume_create",
    4: "container_stop container_kill container_unpause container_wait container_rename container_update changes"
    " exec_inspect image_commit image_tag image_inspect image_list image_remove network_create network_disconnect"
    " network_list network_remove volume_inspect volume_list volume_remove prune",
    2: "container_restart container_pause attach exec_start",
    1: "image_build image_pull",
}
WEIGHTS = {getattr(Generator, name): weight for weight, names in OPERATIONS_BY_WEIGHT.items() for name in names.split()}
