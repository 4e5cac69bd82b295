"""Allow and deny rules for dependencies: ``go:PATH[@VERSION]`` and ``pypi:NAME[SPECIFIER]``, with wildcards."""

import re
from collections.abc import Iterable
from dataclasses import dataclass
from fnmatch import fnmatchcase

from packaging.specifiers import InvalidSpecifier, SpecifierSet
from packaging.utils import canonicalize_name

from sextant._shared.foundation.config import ConfigError

GO, PYPI = "go", "pypi"
_FORMS = {GO: re.compile(r"([\w.~*?/-]+?)/?(?:@([v*][\w.+*?-]*))?"), PYPI: re.compile(r"([\w.*?-]+) *([<>=!~].*)?")}


def matches_prefix(pattern: str, module: str) -> bool:
    """Whether a glob matches a Go module's path or a leading part of it, as in ``GOPRIVATE``."""
    globs, parts = pattern.rstrip("/").split("/"), module.split("/")
    return len(parts) >= len(globs) and all(map(fnmatchcase, parts, globs, strict=False))


@dataclass(frozen=True, slots=True)
class _Rule:
    text: str
    ecosystem: str
    name: str
    versions: str

    def names(self, ecosystem: str, name: str) -> bool:
        if ecosystem != self.ecosystem:
            return False
        if ecosystem == GO:  # code hosts ignore case, so another spelling is the same code
            return matches_prefix(self.name.lower(), name.lower())
        return fnmatchcase(name, canonicalize_name(self.name))

    def is_below(self, module: str) -> bool:
        """Whether the rule is for Go modules whose paths continue that of ``module``."""
        globs, parts = self.name.lower().split("/"), module.lower().split("/")
        return self.ecosystem == GO and len(parts) < len(globs) and all(map(fnmatchcase, parts, globs, strict=False))

    def covers(self, version: str) -> bool:
        if not self.versions:
            return True
        if self.ecosystem == GO:
            return any(fnmatchcase(one, self.versions) for one in (version, version.removesuffix("+incompatible")))
        return SpecifierSet(self.versions).contains(version, prereleases=True)


def _parse(text: str) -> _Rule:
    ecosystem, _, rest = text.strip().partition(":")
    if ecosystem not in _FORMS or (found := _FORMS[ecosystem].fullmatch(rest)) is None:
        raise ConfigError(f"the rule {text!r} is neither go:PATH[@VERSION] nor pypi:NAME[SPECIFIER]")
    try:
        SpecifierSet(found[2] or "" if ecosystem == PYPI else "")
    except InvalidSpecifier as problem:
        raise ConfigError(f"the rule {text!r}: {problem}") from problem
    return _Rule(text, ecosystem, found[1], found[2] or "")


class Rules:
    """A deny rule always wins. An ecosystem that has allow rules serves nothing else."""

    def __init__(self, allow: Iterable[str], deny: Iterable[str]) -> None:
        self._allow, self._deny = [*map(_parse, allow)], [*map(_parse, deny)]

    def refusal(self, ecosystem: str, name: str, version: str = "") -> str:
        """Return why a version is denied, or "". Without ``version``: why every version is."""
        shown = f"{name} {version}".strip()
        for rule in self._deny:
            if rule.names(ecosystem, name) and (rule.covers(version) if version else not rule.versions):
                return f"{shown} is denied by the registry's rule {rule.text!r}"
        allowed = (rule.names(ecosystem, name) and (not version or rule.covers(version)) for rule in self._allow)
        if any(rule.ecosystem == ecosystem for rule in self._allow) and not any(allowed):
            return f"{shown} is denied: none of the registry's allow rules covers it"
        return ""

    def is_only_parent(self, module: str) -> bool:
        """Whether a Go module's path leads to an allowed one, while no rule names the module itself."""
        is_named = any(rule.names(GO, module) for rule in (*self._allow, *self._deny))
        return not is_named and any(rule.is_below(module) for rule in self._allow)
