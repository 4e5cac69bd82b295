"""What helm passes over in an upgrade: values without an effect, and the chart's ``crds/`` folder."""

import hashlib
from collections.abc import Iterator

import orjson

from sextant._shared.foundation.formats import yamlio
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.client.resources import ResourceType
from sextant._tools.diagnosis.wording import listing
from sextant._tools.plan.changes.chart_values import (
    Chart,
    ignored_defaults,
    recorded_chart,
    unread_values,
    unrendered_values,
)
from sextant._tools.plan.changes.helm_front import HelmFront
from sextant._tools.plan.changes.release_records import release_in
from sextant._tools.plan.model import PlanError
from sextant._tools.plan.report import Entry


def review(front: HelmFront, chart: Chart, storage: ResourceType, *, reuses_values: bool) -> Iterator[Entry]:
    """Yield notes on the values and CRDs that a Helm upgrade ignores.

    They come from the release records, in which helm has merged the values of all flags.
    """
    *deployed, new = (release_in(record, storage.kind) for record in front.records[-2:])
    old = deployed[0] if deployed else {}
    values = new.get("config") or {}
    if reuses_values and (recorded := recorded_chart(new)):
        yield from ignored_defaults(front.release, chart, recorded.defaults, values)
    is_same = not recorded_chart(old) or (old["chart"], old.get("config") or {}) == (new["chart"], values)
    if is_same and not front.written:
        return
    yield from unread_values(front.release, recorded_chart(old), chart, values, old.get("config") or {})
    yield from unrendered_values(front.release, _manifest(old), _manifest(new), chart, values)
    if new.get("version", 1) > 1 and chart.definitions:
        served = {f"{one.group_resource}/{one.version}" for one in front.copy.snapshot.served}
        groups = {one.group for one in front.copy.snapshot.served}
        former = recorded_chart(old)
        unwanted = {name for group, name in _apis(former) if group not in groups} if former else set()
        if missing := sorted({name for _, name in _apis(chart)} - served - unwanted):
            message = f"an upgrade does not install the chart's crds/, so the cluster will lack {listing(missing)}"
            yield Entry("values", front.release, message, ("Apply them first, unless a hook does.",))


def manifests(front: HelmFront, storage: ResourceType) -> tuple[str, str]:
    """Return what the deployed revision has rendered, or "", and what the new one has."""
    *deployed, new = (_manifest(release_in(record, storage.kind)) for record in front.records[-2:])
    return "".join(deployed), new


def inputs_digest(front: HelmFront, chart: Chart, storage: ResourceType) -> str:
    """Return a digest of the chart and its values. What it renders may be random."""
    inputs = [release_in(front.records[-1], storage.kind).get("config") or {}, _contents(chart)]
    return hashlib.sha256(orjson.dumps(inputs, option=orjson.OPT_SORT_KEYS)).hexdigest()


def _contents(chart: Chart) -> list[object]:
    subcharts = {name: _contents(one) for name, one in chart.subcharts.items()}
    return [str(chart.metadata), str(chart.defaults), sorted(chart.texts), subcharts]


def _manifest(release: JSONObject) -> str:
    return "\n---\n".join(part.get("manifest") or "" for part in (release, *(release.get("hooks") or ())))


def _apis(chart: Chart) -> Iterator[tuple[str, str]]:
    """Yield the group and the name of each version that the chart's CRDs serve."""
    try:
        documents = [document for file in chart.definitions for document in yamlio.load_all(file)]
    except yamlio.YAMLError as error:
        raise PlanError("a file in the chart's crds/ is not valid YAML") from error
    for document in documents:
        match document:
            case {"metadata": {"name": str(name)}, "spec": {"group": str(group), "versions": list(versions)}}:
                served = (one for one in versions if isinstance(one, dict) and one.get("served"))
                yield from ((group, f"{name}/{one.get('name')}") for one in served)
