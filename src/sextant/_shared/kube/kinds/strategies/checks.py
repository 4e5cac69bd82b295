"""Validation helpers shared by many kinds, with upstream's error messages."""

import ipaddress
import re
from typing import TYPE_CHECKING, Any

from sextant._shared.kube.apimachinery import field
from sextant._shared.kube.apimachinery.quantity import Quantity
from sextant._shared.kube.apimachinery.validation import (
    dns1123_label,
    dns1123_subdomain,
    invalid_each,
    port_name,
    port_number,
    qualified_name,
    validate_label_selector,
)
from sextant._shared.kube.kinds.strategies.addresses import check_ip, packed_ip

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from sextant._shared.foundation.formats.jsonio import JSONObject
    from sextant._shared.kube.apimachinery.field import FieldError, Path

NOT_NEGATIVE = "must be greater than or equal to 0"
PROTOCOLS = ("SCTP", "TCP", "UDP")
STANDARD_FINALIZERS = frozenset({"kubernetes", "orphan", "foregroundDeletion"})
_MAX_DRIVER_NAME = 63
_URL_PATH = r"[A-Za-z0-9/\-._~%!$&'()*+,;=:]+"
_UNSPECIFIED = "may not be unspecified ({})"
_LOOPBACK = "may not be in the loopback range (127.0.0.0/8, ::1/128)"
_LINK_LOCAL = "may not be in the link-local range (169.254.0.0/16, fe80::/10)"
_LINK_LOCAL_MULTICAST = "may not be in the link-local multicast range (224.0.0.0/24, ff02::/16)"
_HOST_LOCAL: dict[int, Sequence[tuple[bytes | tuple[bytes, ...], str]]] = {
    4: (
        (bytes(4), _UNSPECIFIED),
        (bytes([127]), _LOOPBACK),
        (bytes([169, 254]), _LINK_LOCAL),
        (bytes([224, 0, 0]), _LINK_LOCAL_MULTICAST),
    ),
    16: (
        (bytes(16), _UNSPECIFIED),
        (bytes(15) + b"\x01", _LOOPBACK),
        (tuple(bytes([0xFE, second]) for second in range(0x80, 0xC0)), _LINK_LOCAL),
        (b"\xff\x02", _LINK_LOCAL_MULTICAST),
    ),
}
"""By the length of a packed address: how those start that no endpoint may have, and why."""


def one_of(value: Any, allowed: Sequence[str], path: Path, *, required: bool = True) -> list[FieldError]:
    if value in (None, ""):
        return [field.required(path, "")] if required else []
    return [] if value in allowed else [field.not_supported(path, value, allowed)]


def present(obj: JSONObject, names: Iterable[str], path: Path) -> list[FieldError]:
    """Return a `Required value` error for each named field that is absent or empty."""
    return [field.required(path.child(name), "") for name in names if obj.get(name) in (None, "", [], {})]


def not_negative(obj: JSONObject, names: Iterable[str], path: Path) -> list[FieldError]:
    return [
        field.invalid(path.child(name), obj[name], NOT_NEGATIVE)
        for name in names
        if isinstance(obj.get(name), int) and obj[name] < 0
    ]


def in_range(value: int, low: int, high: int, path: Path) -> list[FieldError]:
    return [] if low <= value <= high else [field.invalid(path, value, f"must be between {low} and {high}, inclusive")]


def subdomain(value: Any, path: Path, *, required: bool = True) -> list[FieldError]:
    if not value:
        return [field.required(path, "")] if required else []
    return invalid_each(path, value, dns1123_subdomain(value))


def label(value: Any, path: Path) -> list[FieldError]:
    return invalid_each(path, value, dns1123_label(value)) if value else []


def qualified(value: Any, path: Path) -> list[FieldError]:
    """Check an optional qualified name, such as a label key."""
    return invalid_each(path, value, qualified_name(value)) if value else []


def port(value: Any, path: Path) -> list[FieldError]:
    return invalid_each(path, value, port_number(value or 0))


def port_or_name(value: Any, path: Path) -> list[FieldError]:
    """Check a port given as a number or by the name of a container's port."""
    if isinstance(value, int):
        return port(value, path)
    return invalid_each(path, value or "", port_name(value or ""))


def ip_address(value: str, path: Path) -> list[FieldError]:
    return check_ip(value, path)


def qualified_finalizer(name: str, path: Path) -> list[FieldError]:
    if "/" in name or name in STANDARD_FINALIZERS:
        return []
    return [field.invalid(path, name, "name is neither a standard finalizer name nor is it fully qualified")]


def driver_name(name: str, path: Path) -> list[FieldError]:
    """Check the name of a CSI or device driver: a short subdomain in either case."""
    if not name:
        return [field.required(path)]
    errors = [field.too_long(path, "", _MAX_DRIVER_NAME)] if len(name) > _MAX_DRIVER_NAME else []
    return errors + invalid_each(path, name, dns1123_subdomain(name.lower()))


def domain_prefixed_path(value: str, path: Path) -> list[FieldError]:
    domain, _, rest = value.partition("/")
    if not value:
        return [field.required(path)]
    if not domain or not rest:
        return [field.invalid(path, value, 'must be a domain-prefixed path (such as "acme.io/foo")')]
    errors = subdomain(domain, path)
    if not re.fullmatch(_URL_PATH, rest):
        errors.append(field.invalid(path, rest, f"Invalid path (regex used for validation is '{_URL_PATH}')"))
    return errors


def not_negative_quantity(value: Any, path: Path) -> list[FieldError]:
    amount = quantity(value)
    return [field.invalid(path, str(amount), NOT_NEGATIVE)] if amount and amount.nanos < 0 else []


def dns_label_warnings(name: str, used_in: str = "Pod names and hostnames") -> list[str]:
    if not name or not (problems := dns1123_label(name)):
        return []
    advice = f"a DNS label is recommended: [{' '.join(problems)}]"
    return [f"metadata.name: this is used in {used_in}, which can result in surprising behavior; {advice}"]


def is_ip(value: str) -> bool:
    """Whether the text is an IP address. Addresses with a zone (``fe80::1%eth0``) are rejected."""
    try:
        ipaddress.ip_address(value)
    except ValueError:
        return False
    return "%" not in value


def endpoint_ip(value: str, path: Path) -> list[FieldError]:
    """Validate an endpoint IP, rejecting host-local addresses such as loopback and link-local."""
    errors = check_ip(value, path)
    address = packed_ip(value)
    if errors or address is None:
        return errors
    for prefixes, problem in _HOST_LOCAL[len(address)]:
        if address.startswith(prefixes):
            return [field.invalid(path, value, problem.format(value))]
    return []


def int_or_percent(value: Any, path: Path) -> list[FieldError]:
    """Check a count that may be a percentage of something, like `maxUnavailable`."""
    if isinstance(value, str):
        if value.endswith("%") and value[:-1].isdigit() and value.isascii():
            return []
        text = (
            "a valid percent string must be a numeric string followed by an ending '%' (e.g. '1%', or '93%', regex "
            "used for validation is '[0-9]+%')"
        )
        return [field.invalid(path, value, text)]
    return [field.invalid(path, value, NOT_NEGATIVE)] if isinstance(value, int) and value < 0 else []


def at_most_100_percent(value: Any, path: Path) -> list[FieldError]:
    if isinstance(value, str) and re.fullmatch("[0-9]+%", value) and float(value[:-1]) > 100:
        return [field.invalid(path, value, "must not be greater than 100%")]
    return []


def is_zero(value: Any) -> bool:
    return bool(re.fullmatch("0+%", value)) if isinstance(value, str) else not value


def quantity(value: Any) -> Quantity | None:
    """Parse a quantity. Returns None for an invalid one, which the decoder has already reported."""
    try:
        return Quantity.parse(value)
    except ValueError:
        return None


def selector(value: JSONObject | None, path: Path) -> list[FieldError]:
    return validate_label_selector(value, path)


def duplicates(values: Iterable[tuple[Path, Any]]) -> list[FieldError]:
    """Return a `Duplicate value` error for each repeated value among ``values``, which are (path, value) pairs."""
    seen: set[Any] = set()
    errors: list[FieldError] = []
    for path, value in values:
        if value in seen:
            errors.append(field.duplicate(path, value))
        seen.add(value)
    return errors


def items(obj: JSONObject, name: str, path: Path) -> list[tuple[JSONObject, Path]]:
    """Return the objects in the list field ``name``, each with its field path."""
    if not (entries := obj.get(name)):
        return []
    where = path.child(name)
    return [(entry, where.index(position)) for position, entry in enumerate(entries) if isinstance(entry, dict)]


def strings(obj: JSONObject, name: str, path: Path) -> list[tuple[str, Path]]:
    """Return the strings in the list field ``name``, each with its field path."""
    if not (entries := obj.get(name)):
        return []
    where = path.child(name)
    return [(entry or "", where.index(position)) for position, entry in enumerate(entries)]
