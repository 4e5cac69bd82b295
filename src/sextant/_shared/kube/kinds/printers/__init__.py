"""Table printers of the built-in kinds, for `kubectl get`.

Column names, order, types and priorities are upstream's. `row` returns one cell per column and does not modify the
object. Built-in kinds without their own columns get NAME and CREATED AT; other kinds get NAME and AGE. Custom printer
columns come from the CRD. Upstream counterpart: pkg/printers/internalversion.
"""

from typing import TYPE_CHECKING, Any

from sextant._shared.kube.kinds.kinds import catalog
from sextant._shared.kube.kinds.printers import core, network, pods, policy, storage, workloads
from sextant._shared.kube.kinds.printers.cells import Printer, age, name_of
from sextant._shared.kube.kinds.printers.cells import columns as _columns

if TYPE_CHECKING:
    from sextant._shared.foundation.formats.jsonio import JSONObject
    from sextant._shared.kube.apimachinery.gvk import GroupVersionKind
    from sextant._shared.kube.apimachinery.table import TableColumn

_TABLE: dict[tuple[str, str], Printer] = {
    **core.PRINTERS,
    **network.PRINTERS,
    **pods.PRINTERS,
    **policy.PRINTERS,
    **storage.PRINTERS,
    **workloads.PRINTERS,
}


def columns(gvk: GroupVersionKind) -> list[TableColumn]:
    return list(_printer(gvk).columns)


def row(gvk: GroupVersionKind, obj: JSONObject, now: float) -> list[Any]:
    """Return the ``kubectl get`` table cells of an object of kind `gvk`, one per column.

    Ages are relative to `now`, in Unix seconds.
    """
    return _printer(gvk).cells(obj, now)


def _name_and_age(obj: JSONObject, now: float) -> list[Any]:
    return [name_of(obj), age(obj, now)]


_CUSTOM = Printer(_columns("Name,Age"), _name_and_age)


def _printer(gvk: GroupVersionKind) -> Printer:
    found = _TABLE.get((gvk.group, gvk.kind))
    if found is not None:
        return found
    return _CUSTOM if catalog().by_gvk(gvk.group, gvk.version, gvk.kind) is None else policy.CREATED_AT
