"""What the walk of a GitOps repository, the controllers and the rehearsal hand to each other.

An *owner* is an object that makes a controller deploy others: a Kustomization, a HelmRelease, an Application or an
ApplicationSet. Its ``Controller`` turns it into a ``Unit``. What a unit renders may hold more owners, and so a tree is
walked from its entry points. Units with equal keys render the same, so a unit that a commit leaves alone is rendered
once and is not rehearsed.
"""

import hashlib
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Literal, Protocol

import orjson

from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.plan.report import Entry, Unchecked
from sextant._tools.plan.tools import UnavailableError


class UnreadableError(UnavailableError):
    """An object exists, but only the keys of ``obj`` are real."""

    def __init__(self, message: str, obj: JSONObject) -> None:
        super().__init__(message)
        self.obj = obj


class RenderError(SextantError):
    """A unit does not render, and its controller would fail in the same way. It is reported as refused."""


def _never(_obj: JSONObject) -> bool:
    return False


def _as_rendered(obj: JSONObject, _live: JSONObject) -> JSONObject:
    return obj


@dataclass(frozen=True, slots=True)
class Step:
    """Objects that are applied together, in their order. The copy comes to rest between the steps of a unit.

    Hooks are created anew each time, must succeed before the next step, and are not pruned.
    """

    objects: Sequence[JSONObject]
    is_hook: bool = False
    on: Literal["always", "install", "upgrade"] = "always"
    only_creates: Callable[[JSONObject], bool] = _never
    """Whether an object that exists is left as it is."""
    is_temporary: Callable[[JSONObject], bool] = _never
    """Whether a hook is deleted when the hooks that run next to it have succeeded."""
    awaits_rollouts: bool = False
    """Whether the step starts only when the workloads of the steps before it are ready."""
    adjusts: Callable[[JSONObject, JSONObject], JSONObject] = _as_rendered
    """Like that of ``Policy``, for what only the rendering knows."""


@dataclass(frozen=True, slots=True)
class ChartUse:
    """A chart, as a folder or an archive, and the values that the user gives it."""

    path: Path
    values: JSONObject


@dataclass(frozen=True, slots=True)
class Withheld:
    """An object whose final form is unknown. It is neither applied nor pruned. ``key`` is a digest of its inputs."""

    obj: JSONObject
    reason: str
    key: str


@dataclass(frozen=True, slots=True)
class Guessed:
    """An object with placeholders. ``uses`` has a digest of each line with one, and of the variables' sources."""

    obj: JSONObject
    reason: str
    uses: frozenset[str]
    placeholders: frozenset[str]


@dataclass(frozen=True, slots=True)
class Rendered:
    """What a unit deploys, with the labels and annotations that its controller adds."""

    steps: Sequence[Step] = ()
    not_checked: Sequence[Unchecked] = ()
    charts: Sequence[ChartUse] = ()
    notes: Sequence[Entry] = ()
    withheld: Sequence[Withheld] = ()
    announced: Sequence[JSONObject] = ()
    """Objects that the walk finds and follows, but that are not applied."""
    has_delete_hooks: bool = False
    guessed: Sequence[Guessed] = ()
    joined: Mapping[str, str] = field(default_factory=dict)
    """By their files, the YAML documents that may have a key twice, as after a lost ``---``."""
    dropped: Sequence[tuple[JSONObject, str]] = ()
    """The objects that are applied without an unknown field, and its path."""

    @property
    def objects(self) -> list[JSONObject]:
        """The objects that are not hooks."""
        return [obj for step in self.steps if not step.is_hook for obj in step.objects]


@dataclass(frozen=True, slots=True)
class Policy:
    """How a controller writes and deletes. Conflicts with other field managers are always overridden."""

    field_manager: str
    namespace: str = ""
    """For the namespaced objects that name none. Without it they are refused."""
    is_server_side: Callable[[JSONObject], bool] = _never
    """Whether an object is applied by the server, which refuses unknown fields, or else by a three-way patch."""
    recreates: Callable[[JSONObject], bool] = _never
    """Whether an object whose immutable fields change is deleted and created again."""
    prunes: Callable[[JSONObject], bool] = _never
    """Whether a live object of the unit is deleted when it is no longer rendered."""
    cascades: Callable[[JSONObject], bool] = _never
    """Whether a live object of the unit is deleted with the owner."""
    mark: str = ""
    """What ``Controller.mark_of`` returns for the live objects of the unit."""
    ignores: Callable[[JSONObject], bool] = _never
    """Whether an object, rendered or live, is not written at all."""
    replaces: Callable[[JSONObject], bool] = _never
    """Whether an object is written whole, and not merged into the live one."""
    adjusts: Callable[[JSONObject, JSONObject], JSONObject] = _as_rendered
    """Returns what is written, given the rendered and the live object."""
    tolerates: Callable[[JSONObject, JSONObject], JSONObject] | None = None
    """Like ``adjusts``, with the live values that alone do not make the controller apply the unit."""
    records_manifest: Callable[[JSONObject], bool] = _never
    """Whether an object's manifest is also stored in its last-applied annotation, into which it must fit."""
    keeps_hooks: bool = False
    """Whether temporary hooks stay until all steps have succeeded."""
    repairs: Literal["nothing", "deletions", "edits"] = "nothing"
    """What the controller undoes without a new commit. With "edits" it also creates deleted objects again."""
    is_suspended: bool = False
    is_remote: bool = False
    """Whether the unit is deployed to another cluster."""
    upgrade_method: str = ""
    """If ``is_server_side`` is only for an install: whether it is "enabled", "disabled" or "auto" for an upgrade."""

    def applying(self, *, by_server: bool) -> Policy:
        return replace(self, is_server_side=lambda _obj: by_server)


@dataclass(frozen=True, slots=True)
class Unit:
    """One owner's deployment. ``render`` raises UnavailableError or RenderError."""

    key: str
    """A digest of all that ``render`` reads."""
    render: Callable[[], Awaitable[Rendered]]
    depends_on: Sequence[ObjectRef] = ()
    identity: Mapping[str, str] = field(default_factory=dict)
    """The settings whose change makes the controller uninstall everything first."""
    is_current: Callable[[JSONObject], bool] = _never
    """Whether a live owner's status shows that nothing is to do, unless the owner or its inputs change."""
    is_optional: bool = False
    """Whether a cluster's objects can stand for the rendering, if the unit is unchanged and deploys no owners."""


class Scope(Protocol):
    """What a controller sees of one commit and its cluster."""

    @property
    def root(self) -> Path:
        """The top folder of the repository: the working tree, or an exported commit."""

    @property
    def kube_version(self) -> str: ...

    @property
    def has_cluster(self) -> bool:
        """Whether there is a real cluster. Otherwise the base commit stands for it."""

    async def tree(self, url: str, revision: str) -> Path:
        """Return the files of a Git source: ``root`` for a branch of the planned repository."""

    def is_planned(self, url: str) -> bool:
        """Whether an address is that of the planned repository."""

    def has_seen(self, ref: ObjectRef) -> bool:
        """Whether an object that ``find`` does not return is known not to exist."""

    def api_versions(self) -> Sequence[str]:
        """Return each GROUP/VERSION and GROUP/VERSION/KIND that is served, or defined by what was rendered so far."""

    def is_namespaced(self, obj: JSONObject) -> bool:
        """Whether an object's kind has namespaces. An unknown kind counts as having them."""

    async def find(self, ref: ObjectRef) -> JSONObject | None:
        """Return an object of the commit or else of the cluster. Wait while another unit may still render it.

        Raises UnreadableError for what is encrypted, and for the cluster's Secrets and unshared ConfigMaps.
        """

    async def require(self, ref: ObjectRef) -> JSONObject:
        """Like ``find``, for an object without which the controller fails."""


class Controller(Protocol):
    """The work of a GitOps controller for one kind of owner."""

    @property
    def group_kind(self) -> tuple[str, str]: ...

    def policy(self, owner: JSONObject, /) -> Policy: ...

    def mark_of(self, live: JSONObject, /) -> str:
        """Return the label or annotation by which an object is tracked as some owner's, or ""."""

    async def unit(self, owner: JSONObject, scope: Scope, /) -> Unit:
        """Resolve an owner's inputs. Raises UnavailableError or RenderError."""


def digest(*inputs: object) -> str:
    """Return a key for JSON values."""
    return hashlib.sha256(orjson.dumps(inputs, option=orjson.OPT_SORT_KEYS)).hexdigest()
