"""The rules that tie a Service's ``clusterIPs``, ``ipFamilies`` and ``ipFamilyPolicy`` together.

The two lists are parallel, with the primary family first, which never changes. The policy decides whether there is a
second entry, so changing the policy adds or releases it. Upstream counterparts: ``initIPFamilyFields`` of
pkg/registry/core/service/storage, and ``ValidateServiceClusterIPsRelatedFields``.
"""

from collections.abc import Iterator, Sequence

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import field
from sextant._shared.kube.apimachinery.field import FieldError
from sextant._shared.kube.kinds.ip_families import FAMILIES, family_of
from sextant._shared.kube.kinds.strategies import checks
from sextant._shared.kube.kinds.strategies.addresses import check_ip
from sextant._shared.kube.kinds.strategies.generic import SPEC

HEADLESS = "None"
ADDRESS_FIELDS = ("clusterIP", "clusterIPs", "ipFamilies", "ipFamilyPolicy")
_PREFER, _REQUIRE, _SINGLE = _POLICIES = ("PreferDualStack", "RequireDualStack", "SingleStack")
_ADDRESSES, _FAMILIES, _POLICY = SPEC.child("clusterIPs"), SPEC.child("ipFamilies"), SPEC.child("ipFamilyPolicy")
_NOUNS = {"clusterIPs": ("cluster IP", "cluster IPs"), "ipFamilies": ("IP family", "IP families")}
_IMMUTABLE = "may not change once set"


def cluster_ips(spec: JSONObject) -> list[str]:
    return list(spec.get("clusterIPs") or ([spec["clusterIP"]] if spec.get("clusterIP") else []))


def resolve_families(spec: JSONObject, before: JSONObject, configured: Sequence[str]) -> list[FieldError]:
    """Complete the policy and the families in ``spec``, for a cluster that has the ``configured`` families.

    ``before`` is the stored spec, which is empty on create. Returns why the request cannot be met.
    """
    if _is_unchanged(spec, before):
        return []  # also if the cluster has gained or lost a family since
    if spec.get("ipFamilyPolicy") is None:
        spec["ipFamilyPolicy"] = _REQUIRE if _may_have_any_family(spec) else _SINGLE
    if errors := check_families(spec):
        return errors
    if spec["ipFamilyPolicy"] == _SINGLE:
        _release_secondary(spec, before)
    if errors := [*_check_counts(spec, before), *_check_implied_families(spec, configured)]:
        return errors
    families = list(spec.get("ipFamilies") or ())
    families += [family_of(address) for address in cluster_ips(spec)[len(families) :] if address != HEADLESS]
    families = families or [configured[0]]
    available = FAMILIES if _may_have_any_family(spec) else configured
    errors = list(_check_available(spec["ipFamilyPolicy"], families, available))
    if spec["ipFamilyPolicy"] != _SINGLE:
        families += [family for family in available if family not in families]
    spec["ipFamilies"] = families
    return errors


def _may_have_any_family(spec: JSONObject) -> bool:
    """Whether the Service needs neither an address nor pods of the cluster."""
    return spec.get("clusterIP") == HEADLESS and not spec.get("selector")


def _is_unchanged(spec: JSONObject, before: JSONObject) -> bool:
    if not all(spec.get(name) and spec[name] == before.get(name) for name in ADDRESS_FIELDS):
        return False
    return spec["ipFamilyPolicy"] == _PREFER or _may_have_any_family(spec) == _may_have_any_family(before)


def _release_secondary(spec: JSONObject, before: JSONObject) -> None:
    for name in _NOUNS:
        if spec.get(name) and spec[name] == before.get(name):
            spec[name] = spec[name][:1]


def _check_counts(spec: JSONObject, before: JSONObject) -> Iterator[FieldError]:
    policy = spec["ipFamilyPolicy"]
    for name, (singular, plural) in _NOUNS.items():
        count = len(spec.get(name) or ())
        if policy == _SINGLE and count > 1:
            text = f"must be '{_REQUIRE}' or '{_PREFER}' when multiple {plural} are specified"
            yield field.invalid(_POLICY, policy, text)
        elif policy != _SINGLE and 0 < count < len(before.get(name) or ()):
            yield field.invalid(_POLICY, policy, f"must be '{_SINGLE}' to release the secondary {singular}")


def _check_implied_families(spec: JSONObject, configured: Sequence[str]) -> Iterator[FieldError]:
    addresses = cluster_ips(spec)
    for index in range(len(spec.get("ipFamilies") or ()), len(addresses)):
        if addresses[index] != HEADLESS and (family := family_of(addresses[index])) not in configured:
            yield field.invalid(_ADDRESSES.index(index), addresses, f"{family} is not configured on this cluster")


def _check_available(policy: str, families: Sequence[str], available: Sequence[str]) -> Iterator[FieldError]:
    if policy == _REQUIRE and len(available) == 1:
        yield field.invalid(_POLICY, policy, "this cluster is not configured for dual-stack services")
    for index, family in enumerate(families):
        if family not in available:
            yield field.invalid(_FAMILIES.index(index), family, "not configured on this cluster")


def check_families(spec: JSONObject) -> list[FieldError]:
    """Check what holds on every cluster: the addresses, families and policy are well formed and agree."""
    addresses, errors = cluster_ips(spec), []
    if addresses and not spec.get("clusterIP"):
        errors.append(field.invalid(_ADDRESSES, addresses, "must be empty when `clusterIP` is not specified"))
    elif addresses and addresses[0] != spec["clusterIP"]:
        errors.append(field.invalid(_ADDRESSES, addresses, "first value must match `clusterIP`"))
    families = checks.strings(spec, "ipFamilies", SPEC)
    errors += [field.not_supported(path, family, FAMILIES) for family, path in families if family not in FAMILIES]
    errors += checks.duplicates((path, family) for family, path in families)
    if spec.get("ipFamilyPolicy") not in (None, *_POLICIES):
        errors.append(field.not_supported(_POLICY, spec["ipFamilyPolicy"], _POLICIES))
    malformed = list(_check_syntax(addresses))
    errors += malformed
    if len(addresses) > len(FAMILIES):
        errors.append(field.invalid(_ADDRESSES, addresses, "may only hold up to 2 values"))
    if not malformed and addresses != [HEADLESS]:
        errors += _check_agreement(addresses, spec.get("ipFamilies") or [])
    return errors


def _check_syntax(addresses: list[str]) -> Iterator[FieldError]:
    for index, address in enumerate(addresses):
        if index or address != HEADLESS:
            yield from check_ip(address or "", _ADDRESSES.index(index))
        elif len(addresses) > 1:
            yield field.invalid(_ADDRESSES, addresses, "'None' must be the first and only value")


def _check_agreement(addresses: list[str], families: list[str]) -> Iterator[FieldError]:
    if len(addresses) > 1 and len(set(map(family_of, addresses))) == 1:
        yield field.invalid(_ADDRESSES, addresses, "may specify no more than one IP for each IP family")
    for index, (address, family) in enumerate(zip(addresses, families, strict=False)):
        if family in FAMILIES and family != family_of(address):
            text = f"expected an {family} value as indicated by `ipFamilies[{index}]`"
            yield field.invalid(_ADDRESSES.index(index), address, text)


def check_families_update(after: JSONObject, before: JSONObject) -> Iterator[FieldError]:
    """Allow only the secondary address and family to be added or released. A headless Service may change families."""
    addresses, former_addresses = cluster_ips(after) or [""], cluster_ips(before)
    for index, (address, former) in enumerate(zip(addresses, former_addresses, strict=False)):
        if address != former:
            yield field.invalid(_ADDRESSES.index(index), addresses, _IMMUTABLE)
    families, former_families = after.get("ipFamilies") or [], before.get("ipFamilies") or []
    if HEADLESS in (*addresses, *former_addresses):
        return
    shown = families if len(families) == len(former_families) else addresses  # as upstream
    for family, former in zip(families, former_families, strict=False):
        if family != former:
            yield field.invalid(_FAMILIES.index(0), shown, _IMMUTABLE)
