"""YAML encoding of configuration for ``/api/v1/status/config``: defaults filled in, secrets redacted."""

from typing import Any, Final

from sextant._shared.foundation.formats import yamlio
from sextant._shared.promlib.config.decode import DiscoveryConfigs
from sextant._shared.promlib.config.fields import Settings, declared
from sextant._shared.promlib.config.scalars import Duration, Size

_NOTHING: Final[tuple[object, ...]] = (None, "", 0, False, [], {}, "0s", "0B")
"""Empty values, which are omitted unless the field has a different default."""


def dump(section: Settings) -> str:
    """Encode a section as YAML, with keys in declaration order."""
    return yamlio.dump(to_plain(section), sort_keys=False)


def to_plain(value: Any) -> Any:
    """Convert configuration objects to plain dictionaries, lists and scalars."""
    if isinstance(value, DiscoveryConfigs):
        return {key: to_plain(sections) for key, sections in value.by_key.items() if sections}
    if isinstance(value, Settings):
        return _section(value)
    if isinstance(value, list | tuple):
        return [to_plain(item) for item in value]
    if isinstance(value, dict):
        return {key: to_plain(item) for key, item in value.items()}
    if isinstance(value, str | Duration | Size):
        return str(value)
    return value


def _section(section: Settings) -> dict[str, Any]:
    found: dict[str, Any] = {}
    defaults = type(section)()
    for item in declared(type(section)):
        value = getattr(section, item.name)
        plain = to_plain(value)
        if item.inline:
            found.update(plain)
        elif item.always or not _is_left_out(value, plain, getattr(defaults, item.name), is_known=item.is_known):
            found[item.key] = plain
    return found


def _is_left_out(value: Any, plain: Any, default: Any, *, is_known: bool) -> bool:
    if value != default:
        return False
    if isinstance(value, Settings):
        return all(item in _NOTHING for item in plain.values())
    return is_known or plain in _NOTHING
