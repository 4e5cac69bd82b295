"""What a bill of materials says besides its packages: the distribution, and the files whose packages it lacks."""

import re
from collections.abc import Mapping
from dataclasses import dataclass, field

# var/lib/rpm/rpmdb.sqlite, srv/app.jar, srv/.pnp.cjs
_UNREAD = re.compile(r"(?:^|/)(?:rpm/(?:rpmdb\.sqlite|Packages(?:\.db)?)|\.pnp\.c?js)$|\.[jwe]ar$")
# web/yarn.lock
_UNREAD_LOCK = re.compile(r"(?:^|/)(?:yarn\.lock|pnpm-lock\.yaml|pom\.xml|build\.gradle(?:\.kts)?)$")
# Matches `VERSION_ID="12"`.
_RELEASE_FIELD = re.compile(r"""^(\w+)=["']?([\w.-]+)""", re.MULTILINE)
_FILES_SHOWN = 5


def has_unread_packages(path: str, *, declared: bool) -> bool:
    """Whether a file holds packages, or with ``declared`` names some, in a format that is not read."""
    if "/.wh." in f"/{path}":
        return False
    return bool(_UNREAD.search(path) or (declared and _UNREAD_LOCK.search(path)))


@dataclass(slots=True)
class Coverage:
    """A scan fills this in."""

    distribution: str = ""
    release: str = ""
    unread: list[str] = field(default_factory=list)

    def record(self, files: Mapping[str, bytes]) -> None:
        text = files.get("etc/os-release") or files.get("usr/lib/os-release", b"")
        fields = dict(_RELEASE_FIELD.findall(text.decode("utf-8-sig", "replace")))
        self.distribution = fields.get("ID", "")
        self.release = fields.get("VERSION_ID") or fields.get("VERSION_CODENAME", "")
        self.unread = sorted(
            path
            for path, data in files.items()
            if has_unread_packages(path, declared=True) or (path.endswith("/package.json") and not data)
        )

    @property
    def gap(self) -> str:
        """The sentence that says what is missing, or ""."""
        if not self.unread:
            return ""
        others = len(self.unread) - _FILES_SHOWN
        rest = f" and {others} more files" if others > 0 else ""
        return f"the bill is incomplete: it lacks the packages of {', '.join(self.unread[:_FILES_SHOWN])}{rest}"
