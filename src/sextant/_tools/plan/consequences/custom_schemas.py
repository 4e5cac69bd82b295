"""Validates the written custom resources whose CRDs the copy lacks, by the schemas that can be found elsewhere."""

from collections.abc import Iterator

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.diagnosis.snapshot import group
from sextant._tools.plan import gaps
from sextant._tools.plan.api_groups import is_custom
from sextant._tools.plan.consequences.transition import Transition, Update
from sextant._tools.plan.custom.schemas import FoundSchema
from sextant._tools.plan.custom.validation import Validator
from sextant._tools.plan.model import Refusal
from sextant._tools.plan.report import Unchecked
from sextant._tools.plan.schema_locations import SchemaLocations
from sextant._tools.plan.tools import UnavailableError

_MOST_FAULTS = 5


async def check(transition: Transition, locations: SchemaLocations) -> None:
    """Add the schemas, refusals and gaps to the transition's ``applied``."""
    applied = transition.applied
    applied.trusts_schemas = locations.are_given
    version = str(transition.source.version.get("gitVersion", ""))
    for (api_version, kind), updates in group(_unvalidated(transition)).items():
        try:
            found = applied.find_schema(api_version, kind) or await locations.find(api_version, kind, version)
        except UnavailableError as error:
            applied.not_checked.append(Unchecked(gaps.SCHEMAS, str(error)))
            continue
        if found:
            applied.schemas[api_version, kind] = found.openapi
            _validate(transition, found, updates)


def _unvalidated(transition: Transition) -> Iterator[tuple[tuple[str, str], Update]]:
    for update in transition.written:
        obj = update.latest
        ref = ObjectRef.of(update.latest)
        is_kept = update.new and transition.applied.written[ref] != "deleted"
        if (
            is_kept
            and is_custom(ref.group)
            and ref not in transition.applied.validated
            and not transition.schema_of(obj)
        ):
            yield (obj["apiVersion"], obj["kind"]), update


def _validate(transition: Transition, schema: FoundSchema, updates: list[Update]) -> None:
    applied = transition.applied
    sample = updates[0].latest
    copied = (obj for objects in transition.source.objects.values() for obj in objects)
    validator = Validator(schema.openapi, (obj for obj in copied if _is_alike(obj, sample)))
    for old, _, obj in updates:
        ref = ObjectRef.of(obj)
        faults = validator.new_faults(old if old and _is_alike(old, obj) else None, obj)
        has_unknown_values = "${" in str(obj) or any(gap.object == ref for gap in applied.not_checked)
        certain = [fault for fault in faults if fault.is_certain and not has_unknown_values]
        messages = "; ".join(fault.message for fault in (certain or faults)[:_MOST_FAULTS])
        if certain:
            applied.refusals.append(Refusal(ref, "validation", f"{messages} (by {schema.origin})"))
        elif faults:
            reason = f"it does not fit {schema.origin}, which may differ from the cluster's CRD: {messages}"
            applied.not_checked.append(Unchecked(gaps.SCHEMAS, reason, ref))
        applied.validated.add(ref)


def _is_alike(one: JSONObject, other: JSONObject) -> bool:
    return (one["apiVersion"], one["kind"]) == (other["apiVersion"], other["kind"])
