"""The stages of a pipeline that depend on the project, and the user's choices that shape them."""

from dataclasses import dataclass, field

from sextant._cluster.addons.pipelines.model.params import as_pairs
from sextant._cluster.addons.pipelines.model.variables import Value
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.images.building.steps import Progress
from sextant._tools.project.trust.sandbox import BuildSandbox

CHECKS = ("format", "vet", "test")
RECIPE = ".tekton/app/image.yaml"


@dataclass(frozen=True, slots=True, kw_only=True)
class Choices:
    """What the user has said about the project, and where its image and its dependencies go."""

    image: str
    proxy: str
    """The URL of the GOPROXY or of the Python index."""
    package: str = ""
    command: str = ""
    port: int | None = None
    report_preflight: Progress | None = None
    """If set, a preflight fetches the dependencies and checks the sources, as a run would, and reports here."""
    sandbox: BuildSandbox | None = None
    """Where the preflight runs the code of the project's dependencies."""

    @property
    def named_command(self) -> dict[str, str]:
        """The command that replaces the image's own, by the name that notes call it; empty if there is none."""
        return {"the command": self.command} if self.command else {}


@dataclass(slots=True)
class Stages:
    """The pipeline's tasks from ``dependencies`` to ``image``, the last of which reports the image."""

    port: int
    is_port_given: bool = False
    replicas: int = 1
    tasks: list[JSONObject] = field(default_factory=list)
    recipe: JSONObject | None = None
    """The content of ``RECIPE``, if the image needs one."""
    notes: list[str] = field(default_factory=list)
    untested_because: str = ""
    """Why the steps cannot run the project's tests; "" if they can, or it has none."""

    @classmethod
    def begin(cls, choices: Choices, default_port: int) -> Stages:
        return cls(default_port) if choices.port is None else cls(choices.port, is_port_given=True)

    def add(self, name: str, task: str, workspaces: str, **params: Value) -> None:
        """Append a task of the catalogue. Each runs after the one before, so the first mistake ends the run."""
        self.tasks.append(
            pipeline_task(name, task, self.tasks[-1]["name"] if self.tasks else "fetch", workspaces, params)
        )

    def tolerate(self, cause: str) -> None:
        """Let the last task fail without stopping the pipeline."""
        self.tasks[-1]["onError"] = "continue"
        self.notes.append(
            f"the task {self.tasks[-1]['name']} only reports, as {cause}: delete its onError to enforce it"
        )


def pipeline_task(name: str, task: str, after: str, workspaces: str, params: dict[str, Value]) -> JSONObject:
    """Return a pipeline task. The workspaces ``source`` and ``dependencies`` are directories of one volume."""
    bound = [
        {"name": one} | ({"workspace": "work", "subPath": one} if one in ("source", "dependencies") else {})
        for one in workspaces.split()
    ]
    fields = {"runAfter": [after] * bool(after), "params": as_pairs(params), "workspaces": bound}
    return {"name": name, "taskRef": {"name": task}} | {key: value for key, value in fields.items() if value}
