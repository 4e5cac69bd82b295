"""Print what has changed since the previous Kubernetes version and needs a decision. A step of `make kubernetes`.

The comparison is with the first release of the previous version, so it includes what was backported since.
"""

import json
import shutil
from collections.abc import Iterator
from pathlib import Path

from build_version_assets import ASSET, own_resources
from kubefollow import decisions, ported
from kubefollow.decisions import Item, Section
from kubefollow.upstream import Source

from sextant._shared.kube.kinds import bootstrap, schemas, traits
from sextant._shared.kube.kinds.featuregates import DISABLED_FIELDS
from sextant._shared.kube.kinds.kinds import catalog
from sextant._shared.kube.kinds.versions.gates import GATES
from sextant._shared.kube.kinds.versions.history import ON_IN_SEXTANT, gate_state
from sextant._shared.kube.kinds.versions.profile import VERSIONS
from sextant._shared.kube.kinds.versions.release import NEWEST, NEWEST_MINOR, RELEASE
from sextant._shared.kube.kinds.versions.runtime_config import resource_path
from sextant._tools.plan.changes.upgrade.removals import KNOWN_UP_TO, removed_in

ROOT = Path(__file__).resolve().parents[2]
DIFFS = Path("build/kubernetes")
PREVIOUS = VERSIONS[-2]
API = "io.k8s.api."
GATE_HISTORY: dict[str, dict[str, str]] = json.loads(ASSET.read_bytes())["gates"]


def was_on(gate: str) -> bool:
    return gate_state(gate, PREVIOUS).default


def is_on(gate: str) -> bool:
    return gate_state(gate, NEWEST).default


def resource_sections(old: Source, new: Source) -> Iterator[Section]:
    added = decisions.new_resources(old.resources, new.resources, own_resources())
    yield Section(
        "New resources",
        "_shared/kube/kinds/traits.py _shared/kube/kinds/strategies/table.py _shared/kube/kinds/printers",
        list(added),
    )
    removed = decisions.removed_resources(old.resources, new.resources)
    yield Section("Removed resources", "_shared/kube/kinds/versions/removed.py", list(removed))
    yield Section("Discovery", "_shared/kube/kinds/traits.py", list(discovery_items(new)))


def discovery_items(new: Source) -> Iterator[Item]:
    for group in catalog().groups():
        if group.name not in traits.GROUP_ORDER:
            yield Item(f"{group.name} has no place in GROUP_ORDER")
    for resource in catalog().resources():
        path = resource_path(resource)
        for key, ours in (("shortNames", resource.short_names), ("categories", resource.categories)):
            if (theirs := new.resources[path].get(key, [])) != list(ours):
                yield Item(f"{path} has the {key} {theirs}")


def field_names(source: Source) -> set[str]:
    """Return the fields that the source has in our definitions, named like `core.v1.PodSpec.hostUsers`."""
    return {f"{name.removeprefix(API)}.{key}" for name in schemas.names() for key in source.fields.get(name, ())}


def field_sections(old: Source, new: Source) -> Iterator[Section]:
    own = field_names(new)
    # Some tags name a gate that never existed or is long gone.
    gates_of = {
        name: gates for name, gates in new.field_gates.items() if name in own and GATE_HISTORY.keys() >= {*gates}
    }
    ungated = decisions.changed_fields(old.fields, new.fields, schemas.names(), gates_of)
    yield Section(
        "Fields without a known gate", "_shared/kube/kinds/strategies _shared/kube/kinds/featuregates.py", list(ungated)
    )
    dropped = {f"{message}.{name}" for message, names in DISABLED_FIELDS.items() for name in names}
    gated = decisions.gated_fields(
        gates_of, field_names(old), was_on, lambda gate: is_on(gate) or gate in ON_IN_SEXTANT, dropped
    )
    yield Section("Fields behind gates", "_shared/kube/kinds/featuregates.py", list(gated))


def gate_sections() -> Iterator[Section]:
    switched = decisions.switched_gates(GATE_HISTORY, was_on, is_on, GATES)
    yield Section("Gates with a new default", "_shared/kube/kinds/versions/gates.py", list(switched))
    new_and_off = [name for name, changes in GATE_HISTORY.items() if min(changes) == NEWEST and not is_on(name)]
    yield Section(
        "New gates that are off", "_shared/kube/kinds/versions/gates.py", [Item(name) for name in new_and_off]
    )


def kinds(source: Source) -> set[tuple[str, str]]:
    """Return the API version and kind of each resource, without subresources."""
    found = set()
    for path, entry in source.resources.items():
        group, version, _, *subresource = path.split("/")
        if not subresource:
            found.add((f"{group}/{version}".removeprefix("/"), entry["kind"]))
    return found


def removal_section(old: Source, new: Source) -> Section:
    items = list(decisions.removed_apis(kinds(old), kinds(new), new.removals, NEWEST_MINOR, removed_in))
    items.append(Item(f"then set KNOWN_UP_TO to {NEWEST_MINOR}", KNOWN_UP_TO >= NEWEST_MINOR))
    return Section("Removed APIs", "_tools/plan/changes/upgrade/removals.py", items)


def role_section(old: Source, new: Source) -> Section:
    own = [*bootstrap.cluster_roles(), *bootstrap.cluster_role_bindings(), *bootstrap.roles()]
    own += bootstrap.role_bindings()
    changes = decisions.changed_grants(decisions.grants(old.roles), decisions.grants(new.roles), decisions.grants(own))
    return Section("Default roles", "_shared/kube/kinds/bootstrap", list(changes))


def ported_sections(old: Source, new: Source) -> Iterator[Section]:
    """Write the diff of each part that is followed by hand, and name it."""
    if (ROOT / DIFFS).exists():
        shutil.rmtree(ROOT / DIFFS)
    (ROOT / DIFFS).mkdir(parents=True)
    for part in ported.PARTS:
        items = []
        if diffs := ported.diffs(part, old, new):
            path = DIFFS / f"{part.name}.diff"
            (ROOT / path).write_text("".join(diffs.values()))
            changed = next(iter(diffs)) if len(diffs) == 1 else f"{len(diffs)} files"
            items.append(Item(f"read {path}: {changed}"))
        yield Section(f"Source of {part.name}", part.ours, items)


def page_section() -> Section:
    pages = [ROOT / "README.md", *sorted(ROOT.glob("docs/**/*.md"))]
    items = [Item(str(page.relative_to(ROOT))) for page in pages if PREVIOUS in page.read_text()]
    return Section(f"Pages that name {PREVIOUS}", "the manual", items)


def main() -> None:
    old, new = Source(f"{PREVIOUS}.0"), Source(RELEASE)
    sections = [*resource_sections(old, new), *field_sections(old, new), *gate_sections()]
    sections += [removal_section(old, new), role_section(old, new), *ported_sections(old, new), page_section()]
    print(f"From {old.release} to {new.release}. Files are below src/sextant; [x] is already in Sextant's tables.")
    print(decisions.report(sections))


if __name__ == "__main__":
    main()
