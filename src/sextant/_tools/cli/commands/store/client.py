"""The etcd client that the ``store`` commands use."""

from sextant._shared.wire.proto.codec import Fields
from sextant._systems.etcd.errors import Reason, RefusedError
from sextant._systems.etcd.etcd_client import EtcdClient
from sextant._systems.etcd.etcd_proto.messages import messages_of
from sextant._tools.cli.commands.store.printers import Reply


class Client(EtcdClient):
    """An etcd client that keeps the last raw response, which the output formats print in full."""

    reply: Reply

    async def call(self, path: str, fields: Fields, *, is_read: bool = False) -> Fields:
        answer = await super().call(path, fields, is_read=is_read)
        self.reply = Reply(messages_of(path)[1], answer)
        return answer

    async def learn_header(self) -> None:
        """Put a response header in ``reply``: an empty one if the server tells its status only to root."""
        try:
            await self.status()
        except RefusedError as error:
            if error.reason is not Reason.PERMISSION_DENIED:
                raise
            self.reply = Reply(messages_of("etcdserverpb.Maintenance/Status")[1], {"header": {}})
