"""Tables of the settings that a drop-in server accepts without effect. The reference is generated from them."""

from collections.abc import Mapping


def by_name(names_by_reason: Mapping[str, str]) -> dict[str, str]:
    """Return each setting's reason, from a table that lists names, separated by white space, under their reason."""
    return {name: reason for reason, names in names_by_reason.items() for name in names.split()}
