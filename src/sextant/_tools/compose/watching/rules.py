"""Which files are watched for a service."""

import copy
from pathlib import Path

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.images.building.dockerfile import find_dockerfile
from sextant._shared.images.building.dockerignore import DockerIgnore, find_ignore_file
from sextant._tools.compose.definition import Definition
from sextant._tools.project.errors import ComposeWarning
from sextant._tools.project.sources.watch_rules import WatchAction, WatchRule
from sextant._tools.project.sources.watching import Snapshot, snapshot_of_files, take_snapshot, take_whole_snapshot
from sextant._tools.project.workloads.builds import take_watch_rules
from sextant._tools.project.workloads.service import Service


class WatchedService:
    """A service's ``rules``, each with its entry in the file. Without any, it has those of its image's builder."""

    def __init__(self, definition: Definition, key: str) -> None:
        service = definition.services[key]
        builder = definition.services.get(definition.builder_of(key), {})
        self.key = key
        self.is_built = bool(builder)
        self.warnings: list[ComposeWarning] = []
        self.rules: list[tuple[WatchRule, JSONObject]] = []
        for entry in _entries(service) or _entries(builder):
            unread = copy.deepcopy(entry)
            for honoured in ("user", "working_dir", "environment"):
                unread.get("exec", {}).pop(honoured, None)
            reader = Service(key, key, {"develop": {"watch": [unread]}}, self.warnings)
            if entry["action"] == WatchAction.REBUILD and not builder:
                reader.warn("ignoring the action rebuild, which needs a 'build'", "develop.watch")
            else:
                self.rules += [(rule, entry) for rule in take_watch_rules(reader, definition.boundary)]
        self._mounted = [Path(one["source"]).resolve() for one in service.get("volumes", ()) if one["type"] == "bind"]
        self._ignore: DockerIgnore | None = None
        self.build_files: list[Path] = []
        if builder and self.rules:
            self._read_build(definition, builder["build"])

    def _read_build(self, definition: Definition, build: JSONObject) -> None:
        context = definition.boundary.check(Path(build["context"]), "the build context").resolve()
        dockerfile = context / build.get("dockerfile", "Dockerfile")
        if not dockerfile.exists() and context.is_dir():
            dockerfile = find_dockerfile(context) or dockerfile
        self.build_files = [dockerfile, Path(f"{dockerfile}.dockerignore"), context / ".dockerignore"]
        if ignore_file := find_ignore_file(context, dockerfile):
            self._ignore = DockerIgnore.load(context, definition.boundary.check(ignore_file, "the file"))

    def copies(self, rule: WatchRule, file: Path) -> bool:
        """Whether a rule copies a file that it covers. The container already has what is under a bind mount."""
        return rule.action.startswith("sync") and not any(map(file.is_relative_to, self._mounted))

    def snapshot(self) -> Snapshot:
        files = dict(snapshot_of_files(self.build_files))
        for rule, _ in self.rules:
            own_ignore = DockerIgnore(rule.path, rule.ignore)
            if rule.path.is_dir() and self.copies(rule, rule.path):
                files |= take_whole_snapshot(rule.path, [own_ignore, *filter(None, [self._ignore])])
            elif rule.path.is_dir():  # a cache that the container writes here must not restart or rebuild it
                files |= take_snapshot(rule.path, self._ignore or own_ignore)
            elif not self.ignores(rule.path):
                files |= snapshot_of_files([rule.path])
        return files

    def ignores(self, file: Path) -> bool:
        return self._ignore is not None and self._ignore.excludes(file)


def _entries(service: JSONObject) -> list[JSONObject]:
    return list((service.get("develop") or {}).get("watch", ()))
