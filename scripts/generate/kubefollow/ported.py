"""The parts of Kubernetes that Sextant follows by hand, and their changes between two releases."""

import difflib
from pathlib import Path
from typing import NamedTuple

from kubefollow.upstream import Source


class Part(NamedTuple):
    name: str
    ours: str
    """Paths below src/sextant, separated by spaces."""
    module: str
    patterns: str
    """The module's files, as glob patterns separated by spaces."""


PARTS = (
    Part("pod-security", "apiserver/podsecurity/standards.py", "pod-security-admission", "policy/*.go"),
    Part(
        "cel",
        "apimachinery/cel/library api/_versions/older_cel.py",
        "apiserver",
        "pkg/cel/environment/base.go pkg/cel/library/*.go",
    ),
    Part("defaults", "api/defaults", "kubernetes", "pkg/apis/*/v[0-9]/defaults.go"),
    Part(
        "validation",
        "api/strategies api/traits.py api/_versions/gates.py",
        "kubernetes",
        "pkg/apis/*/validation/*.go pkg/registry/*/*/strategy.go pkg/api/*/*.go",
    ),
    Part(
        "custom-resources",
        "apiserver/crd",
        "apiextensions-apiserver",
        "pkg/apis/apiextensions/validation/*.go pkg/registry/*/strategy.go",
    ),
    Part("columns", "api/printers", "kubernetes", "pkg/printers/internalversion/printers.go"),
    Part(
        "admission",
        "apiserver/admission",
        "kubernetes",
        "pkg/kubeapiserver/options/plugins.go plugin/pkg/admission/**/admission.go",
    ),
    Part("flow-control", "api/bootstrap/flow_control.py", "apiserver", "pkg/apis/flowcontrol/bootstrap/default.go"),
    Part("controllers", "controllers/program/names.py", "kubernetes", "cmd/kube-controller-manager/names/*.go"),
    Part("scheduler", "scheduler/config scheduler/plugins", "kubernetes", "pkg/scheduler/apis/config/v1/default*.go"),
    Part("node-features", "node/machine/registration.py", "component-helpers", "nodedeclaredfeatures/features/**/*.go"),
    Part("kubelet-configuration", "node/kubeletconfig.py", "kubelet", "config/v1beta1/types.go"),
    Part("cri", "cri runtime node", "cri-api", "pkg/apis/runtime/v1/api.proto"),
)


def diffs(part: Part, old: Source, new: Source) -> dict[str, str]:
    """Return the unified diff of each of the part's files that has changed, come or gone."""
    found = {}
    for pattern in part.patterns.split():
        # A pattern names today's place, which the old release lacks if the file has moved since.
        before, after = old.files(part.module, pattern, missing_ok=True), new.files(part.module, pattern)
        for name in sorted(before.keys() | after.keys()):
            lines = _lines(before.get(name)), _lines(after.get(name))
            if lines[0] != lines[1]:
                found[name] = "".join(difflib.unified_diff(*lines, f"{old.release}/{name}", f"{new.release}/{name}"))
    return found


def _lines(path: Path | None) -> list[str]:
    return path.read_text().splitlines(keepends=True) if path else []
