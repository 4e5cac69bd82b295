"""``sextant store``: an etcdctl-compatible client for Sextant's store and for etcd."""

from typing import Any, ClassVar

import click

from sextant._tools.cli.commands.store.errors import telling
from sextant._tools.cli.commands.store.settings import Group
from sextant._tools.cli.lazy import LazyGroup, Sections


class StoreGroup(Group, LazyGroup):
    """The root group of ``sextant store``, which reports errors as etcdctl does."""

    hides_settings = False
    package = "sextant._tools.cli.commands.store"
    sections: ClassVar[Sections] = {
        "Keys": {
            "get": ("keys:get", "Print keys and their values."),
            "put": ("keys:put", "Set a key."),
            "del": ("keys:delete", "Delete keys and print how many."),
            "txn": ("txn:txn", "Run a transaction."),
            "watch": ("watch:watch", "Watch keys for changes."),
            "lease": ("leases:lease", "Grant, renew, inspect and revoke leases."),
        },
        "Concurrency": {
            "lock": ("concurrency:lock", "Hold a lock, while a command runs or until interrupted."),
            "elect": ("concurrency:elect", "Take part in an election, or watch one."),
        },
        "Users": {
            "auth": ("auth:auth", "Enable or disable authentication."),
            "user": ("auth:user", "Add, change and delete users."),
            "role": ("auth:role", "Manage roles and their permissions."),
        },
        "Servers": {
            "endpoint": ("endpoints:endpoint", "Show the health, status and hashes of endpoints."),
            "member": ("members:member", "List and change the members of a cluster."),
            "move-leader": ("members:move_leader", "Transfer leadership to another member."),
            "alarm": ("maintenance:alarm", "List and clear alarms."),
            "compaction": ("maintenance:compaction", "Compact the history before a revision."),
            "defrag": ("maintenance:defrag", "Defragment the storage to release free space."),
            "check": ("check:check", "Check a server's performance."),
            "version": ("maintenance:version", "Print the version of this command."),
        },
        "Snapshots and migration": {
            "snapshot": ("snapshots:snapshot", "Save, inspect and restore snapshots."),
            "make-mirror": ("mirror:make_mirror", "Replicate keys to another store."),
            "migrate": ("migration:migrate_command", "Copy all keys from one store into another."),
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
    """An etcdctl-compatible client for Sextant's store and for etcd.

    The options below may come before or after the command. They default to ETCDCTL_ENDPOINTS, ETCDCTL_USER and so on;
    SEXTANT_STORE_ENDPOINTS comes before ETCDCTL_ENDPOINTS.

    \b
    Examples:
      sextant store put greeting hello
      sextant store get /registry/pods/ --prefix --keys-only
      sextant store watch /registry/ --prefix
      sextant store lock backups -- ./back-up.sh
      sextant store endpoint health --endpoints 10.0.0.1:2379,10.0.0.2:2379
      sextant store snapshot save backup.db
      sextant store migrate ./cluster/store etcd://10.0.0.1:2379,10.0.0.2:2379
    """
