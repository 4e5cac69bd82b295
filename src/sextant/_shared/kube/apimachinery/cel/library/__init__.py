"""The CEL standard library and the Kubernetes extension libraries, one per module."""

from typing import Final

from sextant._shared.kube.apimachinery.cel.functions import joined
from sextant._shared.kube.apimachinery.cel.library.authorization import AUTHORIZATION
from sextant._shared.kube.apimachinery.cel.library.formats import FORMATS
from sextant._shared.kube.apimachinery.cel.library.lists import LISTS
from sextant._shared.kube.apimachinery.cel.library.networks import NETWORKS
from sextant._shared.kube.apimachinery.cel.library.optionals import OPTIONALS
from sextant._shared.kube.apimachinery.cel.library.quantities import QUANTITIES
from sextant._shared.kube.apimachinery.cel.library.standard import STANDARD
from sextant._shared.kube.apimachinery.cel.library.strings import STRINGS
from sextant._shared.kube.apimachinery.cel.library.urls import URLS
from sextant._shared.kube.apimachinery.cel.library.versions import VERSIONS

KUBERNETES: Final = joined(
    (STANDARD, STRINGS, LISTS, OPTIONALS, QUANTITIES, NETWORKS, URLS, FORMATS, VERSIONS, AUTHORIZATION)
)
"""The CEL functions that Kubernetes makes available in every expression."""
