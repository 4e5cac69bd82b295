"""``sextant store``: an etcdctl-compatible client for Sextant's store and for etcd."""

from typing import Any, ClassVar

import click

from sextant.cli.commands.store.errors import telling
from sextant.cli.commands.store.settings import Group
from sextant.cli.lazy import LazyGroup, Sections


class StoreGroup(Group, LazyGroup):
    """The root group of ``sextant store``, which reports errors as etcdctl does."""

    hides_settings = False
    package = "sextant.cli.commands.store"
    sections: ClassVar[Sections] = {
        "Keys": {
            "get": ("keys:get", "Print keys and their values."),
            "put": ("keys:put", "Set a key."),
            "del": ("keys:delete", "Delete keys and print how many."),
            "txn": ("txn:txn", "Carry out several requests at once, under conditions."),
            "watch": ("watch:watch", "Print changes as they happen."),
            "lease": ("leases:lease", "Grant, keep, show and revoke leases."),
        },
        "Several clients": {
            "lock": ("concurrency:lock", "Hold a lock, while a command runs or until interrupted."),
            "elect": ("concurrency:elect", "Take part in an election, or watch one."),
        },
        "Users": {
            "auth": ("auth:auth", "Ask users who they are, or do not."),
            "user": ("auth:user", "Add, change and delete users."),
            "role": ("auth:role", "Say what roles may read and write."),
        },
        "Servers": {
            "endpoint": ("endpoints:endpoint", "Health, status and hashes of servers."),
            "status": ("endpoints:status", "Print the status of servers: endpoint status."),
            "member": ("members:member", "List and change the members of a cluster."),
            "move-leader": ("members:move_leader", "Make another member the leader."),
            "alarm": ("maintenance:alarm", "List and clear alarms."),
            "compaction": ("maintenance:compaction", "Forget what was before a revision."),
            "defrag": ("maintenance:defrag", "Give free space of the files back."),
            "check": ("check:check", "Measure whether a server is fast enough."),
            "version": ("maintenance:version", "Print the version of this command."),
        },
        "Copies": {
            "snapshot": ("snapshots:snapshot", "Save, examine and restore whole stores."),
            "make-mirror": ("mirror:make_mirror", "Keep a copy of keys in another store."),
            "migrate": ("migration:migrate_command", "Copy everything from one store into another."),
            "history": ("history:history", "Print the changes in a store's files."),
        },
    }

    def make_context(
        self, info_name: str | None, args: list[str], parent: click.Context | None = None, **extra: Any
    ) -> click.Context:
        with telling():
            return super().make_context(info_name, args, parent, **extra)

    def invoke(self, ctx: click.Context) -> Any:
        with telling():
            return super().invoke(ctx)


@click.group(cls=StoreGroup)
def store() -> None:
    """Read and change a store: ours, or any etcd; in etcdctl's words.

    \b
    Examples:
      sextant store put greeting hello
      sextant store get /registry/pods/ --prefix --keys-only
      sextant store watch /registry/ --prefix
      sextant store lock backups -- ./back-up.sh
      sextant store endpoint health --endpoints 10.0.0.1:2379,10.0.0.2:2379
      sextant store snapshot save backup.db
      sextant store migrate ./cluster/store etcd://10.0.0.1:2379,10.0.0.2:2379

    The options below stand before or after a command's name; without them ETCDCTL_ENDPOINTS, ETCDCTL_USER and
    so on are read.
    """
