"""The etcd client that the ``store`` commands use."""

from sextant.cli.commands.store.printers import Reply
from sextant.store.etcd_client import EtcdClient
from sextant.store.etcd_proto.messages import messages_of
from sextant.wire.proto.codec import Fields


class Client(EtcdClient):
    """An etcd client that keeps the last raw response, which the output formats print in full."""

    reply: Reply

    async def call(self, path: str, fields: Fields, *, is_read: bool = False) -> Fields:
        answer = await super().call(path, fields, is_read=is_read)
        self.reply = Reply(messages_of(path)[1], answer)
        return answer
