"""The ownership graph of all objects. It takes events and returns the nodes to process, without I/O."""

from dataclasses import dataclass, field

from sextant._shared.foundation.formats.jsonio import JSONObject

FOREGROUND = "foregroundDeletion"
ORPHAN = "orphan"


@dataclass(slots=True)
class Node:
    """An object in the ownership graph. A virtual node is an owner that is referenced but has not been observed."""

    uid: str
    api_version: str
    kind: str
    namespace: str
    name: str
    owners: list[JSONObject] = field(default_factory=list)
    dependents: dict[str, None] = field(default_factory=dict)
    is_virtual: bool = False
    is_deleting: bool = False
    is_deleting_dependents: bool = False
    is_orphaning: bool = False

    def __str__(self) -> str:
        place = f"{self.namespace}/{self.name}" if self.namespace else self.name
        return f"{self.kind} {place} ({self.uid})"


@dataclass(slots=True)
class PendingWork:
    """The UIDs to enqueue after a graph change, for an attempt to delete or to orphan."""

    delete: list[str] = field(default_factory=list)
    orphan: list[str] = field(default_factory=list)


def is_foreign(owner: Node, dependent: Node) -> bool:
    """Whether an owner reference is invalid because the owner is namespaced and in another namespace."""
    return not owner.is_virtual and owner.namespace not in {"", dependent.namespace}


class Graph:
    """The garbage collector's ownership graph: nodes by UID, linked to their owners and their dependents."""

    def __init__(self) -> None:
        self._nodes: dict[str, Node] = {}

    def __len__(self) -> int:
        return len(self._nodes)

    def get(self, uid: str) -> Node | None:
        return self._nodes.get(uid)

    def dependents(self, node: Node) -> list[Node]:
        return [self._nodes[uid] for uid in node.dependents if uid in self._nodes]

    def blocking_dependents(self, node: Node) -> list[Node]:
        """Return the dependents that a foreground deletion of ``node`` must wait for."""
        return [
            dependent
            for dependent in self.dependents(node)
            if any(ref["uid"] == node.uid and ref.get("blockOwnerDeletion") for ref in dependent.owners)
        ]

    def upsert(self, obj: JSONObject) -> PendingWork:
        """Add or update an object in the ownership graph; return the UIDs to check for deletion or orphaning."""
        work = PendingWork()
        metadata = obj["metadata"]
        uid = metadata["uid"]
        node = self._nodes.get(uid)
        if node is None or node.is_virtual:
            node = self._realise(node, obj)
            # Who refers to it from another namespace means another object, one that is not there.
            work.delete += [dependent.uid for dependent in self.dependents(node) if is_foreign(node, dependent)]
        old_owners, node.owners = node.owners, list(metadata.get("ownerReferences") or ())
        self._link(node, old_owners, work)
        self._transitions(node, metadata, work)
        return work

    def remove(self, uid: str) -> PendingWork:
        """Remove an object from the graph; return its dependents and the owners that may have been waiting for it."""
        work = PendingWork()
        node = self._nodes.pop(uid, None)
        if node is None:
            return work
        for reference in node.owners:
            if owner := self._nodes.get(reference["uid"]):
                owner.dependents.pop(uid, None)
                self._forget_if_idle(owner)
                if owner.is_deleting_dependents:
                    work.delete.append(owner.uid)
        work.delete += node.dependents
        return work

    def _realise(self, node: Node | None, obj: JSONObject) -> Node:
        metadata = obj["metadata"]
        fresh = Node(metadata["uid"], obj["apiVersion"], obj["kind"], metadata.get("namespace", ""), metadata["name"])
        if node is not None:
            fresh.dependents = node.dependents
        self._nodes[fresh.uid] = fresh
        return fresh

    def _link(self, node: Node, old_owners: list[JSONObject], work: PendingWork) -> None:
        before = {reference["uid"]: reference for reference in old_owners}
        after = {reference["uid"]: reference for reference in node.owners}
        for uid in before.keys() - after.keys():
            if owner := self._nodes.get(uid):
                owner.dependents.pop(node.uid, None)
                self._forget_if_idle(owner)
        for uid, reference in after.items():
            owner = self._nodes.get(uid)
            if owner is None:
                owner = self._add_virtual(node, reference)
                # Nobody has seen this owner: it may be gone, or only not have been observed yet.
                work.delete.append(uid)
            elif uid not in before and (owner.is_deleting_dependents or is_foreign(owner, node)):
                work.delete.append(node.uid)
            owner.dependents[node.uid] = None
        for uid, reference in before.items():
            freed = reference.get("blockOwnerDeletion") and not after.get(uid, {}).get("blockOwnerDeletion")
            if freed and (owner := self._nodes.get(uid)) and owner.is_deleting_dependents:
                work.delete.append(uid)

    def _add_virtual(self, dependent: Node, reference: JSONObject) -> Node:
        node = Node(
            reference["uid"],
            reference["apiVersion"],
            reference["kind"],
            dependent.namespace,
            reference["name"],
            is_virtual=True,
        )
        self._nodes[node.uid] = node
        return node

    def _forget_if_idle(self, node: Node) -> None:
        if node.is_virtual and not node.dependents:
            self._nodes.pop(node.uid, None)

    def _transitions(self, node: Node, metadata: JSONObject, work: PendingWork) -> None:
        finalizers: list[str] = metadata.get("finalizers") or []
        node.is_deleting = bool(metadata.get("deletionTimestamp"))
        was_orphaning, node.is_orphaning = node.is_orphaning, node.is_deleting and ORPHAN in finalizers
        if node.is_orphaning and not was_orphaning:
            work.orphan.append(node.uid)
        was_waiting = node.is_deleting_dependents
        node.is_deleting_dependents = node.is_deleting and FOREGROUND in finalizers
        if node.is_deleting_dependents and not was_waiting:
            work.delete += [*node.dependents, node.uid]
