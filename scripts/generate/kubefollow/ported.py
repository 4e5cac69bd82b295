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
    Part(
        "pod-security",
        "_systems/kubernetes/apiserver/podsecurity/standards.py",
        "pod-security-admission",
        "policy/*.go",
    ),
    Part(
        "cel",
        "_shared/kube/apimachinery/cel/library _shared/kube/kinds/versions/older_cel.py",
        "apiserver",
        "pkg/cel/environment/base.go pkg/cel/library/*.go",
    ),
    Part("defaults", "_shared/kube/kinds/defaults", "kubernetes", "pkg/apis/*/v[0-9]/defaults.go"),
    Part(
        "validation",
        "_shared/kube/kinds/strategies _shared/kube/kinds/traits.py _shared/kube/kinds/versions/gates.py",
        "kubernetes",
        "pkg/apis/*/validation/*.go pkg/registry/*/*/strategy.go pkg/api/*/*.go",
    ),
    Part(
        "custom-resources",
        "_systems/kubernetes/apiserver/crd",
        "apiextensions-apiserver",
        "pkg/apis/apiextensions/validation/*.go pkg/registry/*/strategy.go",
    ),
    Part("columns", "_shared/kube/kinds/printers", "kubernetes", "pkg/printers/internalversion/printers.go"),
    Part(
        "admission",
        "_systems/kubernetes/apiserver/admission",
        "kubernetes",
        "pkg/kubeapiserver/options/plugins.go plugin/pkg/admission/**/admission.go",
    ),
    Part(
        "flow-control",
        "_shared/kube/kinds/bootstrap/flow_control.py",
        "apiserver",
        "pkg/apis/flowcontrol/bootstrap/default.go",
    ),
    Part(
        "controllers",
        "_systems/kubernetes/controllers/program/names.py",
        "kubernetes",
        "cmd/kube-controller-manager/names/*.go",
    ),
    Part(
        "scheduler",
        "_systems/kubernetes/scheduler/config _systems/kubernetes/scheduler/plugins",
        "kubernetes",
        "pkg/scheduler/apis/config/v1/default*.go",
    ),
    Part(
        "node-features",
        "_systems/kubernetes/node/machine/registration.py",
        "component-helpers",
        "nodedeclaredfeatures/features/**/*.go",
    ),
    Part("kubelet-configuration", "_systems/kubernetes/node/kubeletconfig.py", "kubelet", "config/v1beta1/types.go"),
    Part(
        "cri",
        "_shared/cri _systems/containers/runtime _systems/kubernetes/node",
        "cri-api",
        "pkg/apis/runtime/v1/api.proto",
    ),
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
