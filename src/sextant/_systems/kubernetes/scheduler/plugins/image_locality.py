"""ImageLocality: prefer nodes that have the pod's images, weighed by size and by how many nodes have them."""

import numpy as np

from sextant._systems.kubernetes.scheduler.columns import Columns, Mask, Numbers
from sextant._systems.kubernetes.scheduler.framework import MAX_NODE_SCORE, Plugin, Scope
from sextant._systems.kubernetes.scheduler.podinfo import PodInfo

MEBIBYTE = 1024 * 1024
LEAST_BYTES = 23 * MEBIBYTE
MAX_BYTES = 1000 * MEBIBYTE


class ImageLocality(Plugin):
    name = "ImageLocality"

    def score_scope(self, pod: PodInfo, columns: Columns) -> Scope:
        return Scope.NODES if any(image in columns.images for image in pod.images) else Scope.NONE

    def score(self, pod: PodInfo, columns: Columns, feasible: Mask) -> Numbers:
        """Score by image size on the node: 0 up to 23 MiB, 100 at 1000 MiB per container; rare images count less."""
        present = np.zeros(columns.capacity)
        for image in pod.images:
            if nodes := len(columns.images.slots(image)):
                present += np.floor(columns.images.per_node(image) * (nodes / columns.node_count))
        maximum = MAX_BYTES * max(len(pod.images), 1)
        counted = present.clip(LEAST_BYTES, maximum) - LEAST_BYTES
        scores: Numbers = np.floor(MAX_NODE_SCORE * counted / (maximum - LEAST_BYTES))
        return scores
