"""The files that ``dev`` watches, kept up to date at a cost that follows the edit and not the folder."""

import logging
import os
import re
from collections.abc import Callable, Collection, Iterable
from pathlib import Path

from sextant._shared.foundation.errors import SextantError
from sextant._tools.project.builds.building import BUILD_INPUTS, source_places, withheld_paths
from sextant._tools.project.builds.contents import Contents
from sextant._tools.project.builds.options import DevOptions
from sextant._tools.project.manifests.rendering import input_files
from sextant._tools.project.sources.project import Source
from sextant._tools.project.sources.watching import (
    FileTree,
    Snapshot,
    changed_files,
    is_unwatched,
    snapshot_of_files,
    take_snapshot,
)
from sextant._tools.project.sync.planning import places_outside_context

logger = logging.getLogger("sextant.dev")

_CODE_SUFFIX = re.compile(
    r"\.(pyi?|[cm]?[jt]sx?|vue|svelte|go|java|kt|scala|rs|rb|php|cs|exs?|[ch](pp)?|cc|html|s?css)"
)

type Watch = Callable[[Path], None]
"""Has the changes of a folder's entries reported from now on."""


class SourceFiles:
    """The ``files`` that a build of a source can read, and those that its watch rules cover."""

    def __init__(self, source: Source, watch: Watch) -> None:
        self.source = source
        self.files: dict[Path, tuple[int, ...]] = {}
        self._watch = watch
        self._baseline: Snapshot | None = None
        self._differing: set[Path] = set()
        self.rescan()

    def rescan(self) -> set[Path]:
        """Look at all files, and return those that were added, changed or deleted."""
        self._places = source_places(self.source)
        self._outer_places = places_outside_context(self.source)
        single_files = [*self._places.files, *self._outer_places.files]
        for folder in {file.parent for file in single_files}:
            self._watch(folder)
        self._single_files = snapshot_of_files(single_files)
        self._trees = [FileTree(*place, self._watch) for place in self._places.folders]
        self._outer_trees = [FileTree(*place, self._watch) for place in self._outer_places.folders]
        parts = (self.files, self._single_files, *(tree.files for tree in (*self._trees, *self._outer_trees)))
        return self._merge(set[Path]().union(*parts))

    def refresh(self, named: Collection[Path], *, may_have_new_rules: bool) -> set[Path]:
        """Like ``rescan``, if no other paths than the ``named`` have changed."""
        has_same_rules = not may_have_new_rules or (
            source_places(self.source) == self._places and places_outside_context(self.source) == self._outer_places
        )
        single_files = snapshot_of_files([*self._places.files, *self._outer_places.files])
        if not has_same_rules or single_files != self._single_files:
            return self.rescan()
        return self._merge({file for tree in (*self._trees, *self._outer_trees) for file in tree.refresh(named)})

    def changed_since(self, baseline: Snapshot) -> set[Path]:
        """Return the files that differ from a snapshot. All are compared only once for each ``baseline``."""
        if baseline is not self._baseline:
            self._baseline = baseline
            self._differing = changed_files(baseline, self.files)
        self._differing = {file for file in self._differing if self.files.get(file) != baseline.get(file)}
        return set(self._differing)

    @property
    def lacks_a_folder(self) -> bool:
        """Whether a folder is missing, so that nothing reports its return."""
        return not all(self.has_folder(folder) for folder, _ in (*self._places.folders, *self._outer_places.folders))

    def has_folder(self, path: Path) -> bool:
        return any(tree.has_folder(path) for tree in (*self._trees, *self._outer_trees))

    def _merge(self, touched: set[Path]) -> set[Path]:
        """Give the ``touched`` files their present states, and return those for which that is a change."""
        states: dict[Path, tuple[int, ...]] = {}
        for part in (*(tree.files for tree in self._trees), self._single_files):
            states |= {file: state for file in touched if (state := part.get(file))}
        for file in withheld_paths(self.source, states):
            del states[file]
        for tree in self._outer_trees:
            outside = (
                file for file in touched if file in tree.files and not file.is_relative_to(self.source.directory)
            )
            states |= {file: tree.files[file] for file in outside}
        changed = {file for file in touched if states.get(file) != self.files.get(file)}
        for file in changed:
            if file in states:
                self.files[file] = states[file]
            else:
                del self.files[file]
        self._differing |= changed
        return changed


class WatchedFiles:
    """A project's sources, manifests and settings. ``contents`` is None if a file that guides the search is broken.

    The methods read the disk, and so may block. Those that look at files return the ones that have changed.
    """

    def __init__(self, options: DevOptions, search: Callable[[], Contents], watch: Watch) -> None:
        self.contents: Contents | None = None
        self.manifests: Snapshot = {}
        self.built: list[Source] | None = None
        """The sources of the latest release, which may be others than the search offers."""
        self.is_search_due = False
        """Whether a change since the last ``search`` may have changed what that finds."""
        self._options = options
        self._search = search
        self._watch = watch
        self._sources: list[SourceFiles] = []
        self._settings: Snapshot = {}

    @property
    def sources(self) -> list[Source]:
        return [one.source for one in self._sources]

    @property
    def is_all_watched(self) -> bool:
        return self.contents is not None and not any(source.lacks_a_folder for source in self._sources)

    def of(self, source: Source) -> SourceFiles:
        """Return the files of a source, which are watched from now on if they were not."""
        if not (known := next((one for one in self._sources if one.source == source), None)):
            known = SourceFiles(source, self._watch)
            self._sources.append(known)
        return known

    def source_files(self) -> Snapshot:
        return {file: state for one in self._sources for file, state in one.files.items()}

    def present_source_files(self) -> Snapshot:
        """Return the sources' files as they are now. Their changes are still to be reported."""
        anew = (SourceFiles(source, self._watch) for source in self.sources)
        return {file: state for one in anew for file, state in one.files.items()}

    def state_of(self, file: Path) -> tuple[int, ...] | None:
        return next((one.files[file] for one in self._sources if file in one.files), None)

    def search(self) -> Contents:
        """Search the folder, and watch what is found. Raise if a file that guides the search is broken."""
        contents = self._search()
        self.is_search_due = False
        if contents != self.contents:
            self._look(lambda: contents, SourceFiles.rescan)
        return contents

    def rescan(self) -> set[Path]:
        """Search the folder, and look at all files."""
        return self._search_and_look(SourceFiles.rescan)

    def refresh(self, named: Collection[Path] | None) -> set[Path]:
        """Look only at the ``named`` paths, and at the few files that say how the project is built and run.

        With None, any path may have changed.
        """
        contents = self.contents
        if contents is None:
            return self.rescan()
        is_only_code = named is not None and all(map(self._leaves_project_as_it_is, named))

        def update(source: SourceFiles) -> set[Path]:
            return source.rescan() if named is None else source.refresh(named, may_have_new_rules=not is_only_code)

        changed = self._look(lambda: contents, update, keeps_settings=is_only_code)
        if changed:
            self.is_search_due |= not (is_only_code and all(map(self.state_of, changed)))  # code may get a secret
        elif not is_only_code:  # it may be a new manifest or service
            return self._search_and_look(lambda _: set())
        return changed

    def _search_and_look(self, update: Callable[[SourceFiles], set[Path]]) -> set[Path]:
        """Search the folder, which itself counts as changed if that has a new result."""
        before = self.contents
        changed = self._look(self._search, update)
        self.is_search_due = False
        return changed if self.contents == before else {*changed, self._options.directory}

    def _leaves_project_as_it_is(self, path: Path) -> bool:
        """Whether a named path is a known file of code that is still there, or a tool's or temporary file."""
        if path in self.manifests or path in self._settings:
            return False
        if self.state_of(path) is None:
            return is_unwatched(path.name) or not (os.path.lexists(path) or self._was_folder(path))
        is_code = _CODE_SUFFIX.fullmatch(path.suffix) and path.name not in BUILD_INPUTS
        return bool(is_code) and os.path.isfile(path)  # noqa: PTH113 - never raises

    def _was_folder(self, path: Path) -> bool:
        if any(source.has_folder(path) for source in self._sources):
            return True
        return any(path in file.parents for file in (*self.manifests, *self._settings))

    def _look(
        self,
        search: Callable[[], Contents],
        update: Callable[[SourceFiles], set[Path]],
        *,
        keeps_settings: bool = False,
    ) -> set[Path]:
        before = {**self.manifests, **self._settings} if not keeps_settings else {}
        try:
            self.contents = search()
            changed = self._look_at_sources(self.contents, update)
            if keeps_settings:
                return changed
            self._look_at_settings(self.contents)
        except (SextantError, OSError) as error:  # the update will report it
            logger.debug("watching the whole folder: %s", error)
            changed = set()
            self.contents, self.manifests, self._sources = None, {}, []
            self._settings = {**take_snapshot(self._options.directory), **snapshot_of_files([*self._options.manifests])}
        self._watch_folders_of([*self.manifests, *self._settings])
        return changed | changed_files(before, {**self.manifests, **self._settings})

    def _look_at_sources(self, contents: Contents, update: Callable[[SourceFiles], set[Path]]) -> set[Path]:
        built = [build.source for build in contents.compose_builds] if self.built is None else self.built
        wanted = [*contents.candidates, *(source for source in built if source not in contents.candidates)]
        kept = [one for one in self._sources if one.source in wanted]
        changed = {file for one in kept for file in update(one)}
        self._sources = kept
        self._sources = [self.of(source) for source in wanted]
        return changed

    def _look_at_settings(self, contents: Contents) -> None:
        root = self._options.directory
        places = [*contents.manifest_places, *([contents.compose_file] if contents.compose_file else [])]
        self.manifests = {path: state for place in places for path, state in input_files(place, root).items()}
        settings = [*contents.compose.env_files, *contents.local_files]
        self._settings = snapshot_of_files(settings) if self._sources else take_snapshot(root)

    def _watch_folders_of(self, files: Iterable[Path]) -> None:
        for folder in {self._options.directory, *(file.parent for file in files)}:
            self._watch(folder)
