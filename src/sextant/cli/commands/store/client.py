"""The client of the commands."""

from sextant.cli.commands.store.printers import Reply
from sextant.store.etcd_client import EtcdClient
from sextant.store.etcd_proto.messages import messages_of
from sextant.wire.proto.codec import Fields


class Client(EtcdClient):
    """A client that keeps the last reply as it came: the printed forms show all of it."""

    reply: Reply

    async def call(self, path: str, fields: Fields, *, is_read: bool = False) -> Fields:
        answer = await super().call(path, fields, is_read=is_read)
        self.reply = Reply(messages_of(path)[1], answer)
        return answer
