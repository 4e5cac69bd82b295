"""The variables of a Kustomization.

An object that uses one whose value cannot be read is withheld from the copy of a cluster. Without a cluster, both
commits get the same placeholder for the value, so that the rest of the object can be judged.
"""

import re
from dataclasses import dataclass, field

import orjson

from sextant._shared.foundation.formats import yamlio
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.plan.gitops import files
from sextant._tools.plan.gitops.flux.envsubst import substitute
from sextant._tools.plan.gitops.flux.specs import PostBuild
from sextant._tools.plan.gitops.model import RenderError, Scope, UnreadableError
from sextant._tools.plan.gitops.secrets import entries_of, keys_of
from sextant._tools.plan.tools import UnavailableError

_NAME = re.compile(r"[_A-Za-z][_A-Za-z0-9]*")


@dataclass(slots=True)
class Variables:
    """The values by name. One that cannot be read is the error that says why."""

    has_placeholders: bool = False
    values: dict[str, str | UnavailableError] = field(default_factory=dict)
    others: UnavailableError | None = None
    """Why any further name may have a value."""
    optional_others: UnavailableError | None = None
    """The same for an optional source, which is taken to leave defaults alone."""
    unreadable: list[JSONObject] = field(default_factory=list)
    undefined: set[str] = field(default_factory=set)
    """The names without a value or a default that were used so far."""
    guessed: dict[str, str] = field(default_factory=dict)
    """The names that have got a placeholder or their default so far, with the reasons."""

    @property
    def are_in_use(self) -> bool:
        return bool(self.values or self.others or self.optional_others)

    def applied_to(self, obj: JSONObject) -> JSONObject:
        """Substitute in an object's YAML text, as Flux does: a value can change a field's type."""
        if not re.search(rb"\$[${]", orjson.dumps(obj)):
            return obj
        name = f"{obj['kind']} {meta.name(obj)}"
        try:
            text = substitute(yamlio.dump(obj), self._value)
        except RenderError as error:
            raise RenderError(f"{name}: {error}") from error
        return files.documents(text.encode(), f"{name}, after its variables are substituted")[0]

    def _value(self, name: str, has_default: bool) -> str:
        value = self.values.get(name, self.others or (None if has_default else self.optional_others))
        if isinstance(value, UnavailableError):
            reason = f"it uses the variable {name}, and {value}"
            if not self.has_placeholders:
                raise UnavailableError(reason)
            self.guessed[name] = reason
            return "" if has_default and name not in self.values else placeholder(name)
        if value is None and not has_default:
            self.undefined.add(name)
        return (value or "").replace("\n", "")


def placeholder(name: str) -> str:
    """Return what stands for a variable that cannot be read, such as ``unknown-domain``. It is a valid DNS label."""
    return "unknown-" + name.lower().replace("_", "-")


async def load_variables(post_build: PostBuild, namespace: str, scope: Scope) -> Variables:
    """Read the sources in their order. Later ones win, and ``substitute`` wins over all."""
    variables = Variables(has_placeholders=not scope.has_cluster)
    for source in post_build.substitute_from:
        ref = ObjectRef(source.kind, namespace, source.name)
        try:
            found = await (scope.find(ref) if source.optional else scope.require(ref))
        except UnreadableError as error:
            variables.values |= dict.fromkeys(keys_of(error.obj), error)
            variables.unreadable.append(error.obj)
        except UnavailableError as error:
            variables.others = error
        else:
            if found:
                variables.values |= entries_of(found)
            elif not scope.has_seen(ref):
                variables.optional_others = UnavailableError(f"{ref} is not in the repository")
    variables.values |= post_build.substitute
    if invalid := [name for name in variables.values if not _NAME.fullmatch(name)]:
        raise RenderError(f"the variable name {invalid[0]!r} is invalid: use letters, digits and underscores")
    return variables
