"""A bucket on S3 or a compatible server, through botocore (the ``aws`` extra). Every call blocks."""

import base64
import hashlib
import os
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from functools import partial
from http import HTTPStatus
from pathlib import Path
from typing import Any, NamedTuple

from sextant._cluster.offsite.locations import S3Location, S3Settings
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.extras import import_extra
from sextant._shared.foundation.reporting import report_warning
from sextant._shared.wire.http.proxies import environment_proxy
from sextant._shared.wire.trust import bundle_file

PART_BYTES = 8 << 20
ATTEMPTS = 4
_PARTS = 9_900
"""S3 takes 10,000 parts. The rest is for the overhead of encryption."""
_READ_BYTES = 1 << 20
_CREDENTIALS_HELP = (
    "no credentials were found: set s3.access_key and s3.secret_key in backup.yaml, "
    "or AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
)


class S3Error(SextantError):
    """A request to the bucket failed."""


class ObjectExistsError(S3Error):
    """An upload would have replaced an object."""


class Stored(NamedTuple):
    """An object in a bucket. ``time`` is that of its upload, by the server's clock."""

    time: float
    location: S3Location
    size: int


def part_size(size: int) -> int:
    """Return the size of the parts in which an archive of ``size`` bytes is uploaded."""
    return max(PART_BYTES, size // _PARTS + 1)


@contextmanager
def _failing_to(action: str) -> Iterator[None]:
    from botocore.exceptions import BotoCoreError, ClientError, NoCredentialsError

    try:
        yield
    except NoCredentialsError as error:
        raise S3Error(f"cannot {action}: {_CREDENTIALS_HELP}") from error
    except ClientError as error:
        said = error.response.get("Error", {})
        raise S3Error(f"cannot {action}: {said.get('Code')}: {said.get('Message')}") from error
    except BotoCoreError as error:
        raise S3Error(f"cannot {action}: {error}") from error


class S3Client:
    """Lists, uploads, downloads and deletes archives, with this process's proxy and trusted CAs.

    An upload is atomic: its object appears whole or not at all. ``directory`` is the base of a relative ``ca_file``.
    """

    def __init__(self, settings: S3Settings, directory: Path) -> None:
        import_extra("botocore", "aws")
        from botocore.session import Session

        session = Session()
        ca_file = directory / os.path.expanduser(settings.ca_file) if settings.ca_file else None  # noqa: PTH111 - never raises
        if ca_file and not ca_file.is_file():
            raise S3Error(f"the ca_file {ca_file} does not exist")
        with _failing_to("use S3"):
            region = settings.region or os.environ.get("AWS_REGION") or session.get_config_variable("region")
            roots = ca_file or session.get_config_variable("ca_bundle") or bundle_file(os.environ)
            options = {
                "endpoint_url": settings.endpoint or None,
                "region_name": region or "us-east-1",
                "aws_access_key_id": settings.access_key or None,
                "aws_secret_access_key": settings.secret_key or None,
                "verify": str(roots) if roots else None,
            }
            self._client = _client(session, options, "")
            if proxy := environment_proxy(self._client.meta.endpoint_url):
                self._client = _client(session, options, proxy)

    def close(self) -> None:
        self._client.close()

    def stored(self, folder: S3Location) -> list[Stored]:
        """Return the objects directly in a folder, oldest first."""
        with _failing_to(f"list {folder}"):
            paginator = self._client.get_paginator("list_objects_v2")
            return sorted(
                Stored(item["LastModified"].timestamp(), S3Location(folder.bucket, item["Key"]), item["Size"])
                for page in paginator.paginate(Bucket=folder.bucket, Prefix=folder.key, Delimiter="/")
                for item in page.get("Contents", ())
            )

    def has(self, location: S3Location) -> bool:
        """Whether an object exists. It lists the folder, since credentials for backups need not allow reading."""
        folder = S3Location(location.bucket, location.key.removesuffix(location.name))
        return any(item.location == location for item in self.stored(folder))

    def delete(self, location: S3Location) -> None:
        """Delete an object, or warn. A failure would have the backup repeated, and the bucket fill all the sooner."""
        with _or_warn(f"delete {location}"):
            self._client.delete_object(Bucket=location.bucket, Key=location.key)

    def upload(self, location: S3Location, parts: Iterable[bytes], *, may_replace: bool = True) -> None:
        """Store an object by a multipart upload, which is aborted if anything fails. The server verifies each part."""
        with _failing_to(f"upload {location}"):
            upload = {"Bucket": location.bucket, "Key": location.key}
            upload["UploadId"] = self._client.create_multipart_upload(**upload)["UploadId"]
            try:
                sent = [self._upload_part(upload, number, part) for number, part in enumerate(parts, 1)]
                complete = partial(self._client.complete_multipart_upload, **upload, MultipartUpload={"Parts": sent})
                if may_replace:
                    complete()
                elif not self._complete_if_absent(location, complete):
                    raise ObjectExistsError(f"{location} exists already")  # noqa: TRY301 - the upload is aborted below
            except BaseException:
                with _or_warn(f"abort the upload of {location}"):
                    self._client.abort_multipart_upload(**upload)
                raise

    def _complete_if_absent(self, location: S3Location, complete: Callable[..., object]) -> bool:
        """Use a conditional write. Some servers ignore or refuse the condition, so look for the object first."""
        from botocore.exceptions import ClientError

        if self.has(location):
            return False
        try:
            complete(IfNoneMatch="*")
        except ClientError as error:
            status = error.response["ResponseMetadata"]["HTTPStatusCode"]
            if status in (HTTPStatus.PRECONDITION_FAILED, HTTPStatus.CONFLICT):
                return False
            if status not in (HTTPStatus.NOT_IMPLEMENTED, HTTPStatus.BAD_REQUEST):
                raise
            complete()
        return True

    def _upload_part(self, upload: dict[str, str], number: int, part: bytes) -> dict[str, Any]:
        digest = base64.b64encode(hashlib.md5(part, usedforsecurity=False).digest()).decode()
        reply = self._client.upload_part(**upload, PartNumber=number, Body=part, ContentMD5=digest)
        return {"PartNumber": number, "ETag": reply["ETag"]}

    def abort_uploads(self, prefix: S3Location) -> None:
        """Abort the unfinished uploads whose keys begin with ``prefix``, as a killed process leaves them."""
        with _or_warn(f"clean up the unfinished uploads of {prefix}"):
            paginator = self._client.get_paginator("list_multipart_uploads")
            for page in paginator.paginate(Bucket=prefix.bucket, Prefix=prefix.key):
                for item in page.get("Uploads", ()):
                    if item["Key"].startswith(prefix.key):
                        self._client.abort_multipart_upload(
                            Bucket=prefix.bucket, Key=item["Key"], UploadId=item["UploadId"]
                        )

    def size(self, location: S3Location) -> int:
        with _failing_to(f"read {location}"):
            return int(self._client.head_object(Bucket=location.bucket, Key=location.key)["ContentLength"])

    def download(self, location: S3Location) -> Iterator[bytes]:
        """Yield an object's bytes. A broken connection is resumed, as long as the object is the same."""
        from botocore.exceptions import BotoCoreError

        received = failures = 0
        resumed: dict[str, str] = {}
        with _failing_to(f"download {location}"):
            while True:
                reply = self._client.get_object(Bucket=location.bucket, Key=location.key, **resumed)
                try:
                    for piece in reply["Body"].iter_chunks(_READ_BYTES):
                        received, failures = received + len(piece), 0
                        yield piece
                except BotoCoreError:
                    if (failures := failures + 1) >= ATTEMPTS:
                        raise
                    resumed = {"Range": f"bytes={received}-", "IfMatch": reply["ETag"]}
                else:
                    return
                finally:
                    reply["Body"].close()


@contextmanager
def _or_warn(action: str) -> Iterator[None]:
    """Only warn if a clean-up fails: the credentials may not allow it."""
    try:
        with _failing_to(action):
            yield
    except S3Error as error:
        report_warning(str(error))


def _client(session: Any, options: dict[str, str | None], proxy: str) -> Any:
    from botocore.config import Config

    if proxy and not proxy.startswith(("http://", "https://")):
        raise S3Error("S3 cannot be reached through a SOCKS proxy: use an HTTP proxy, or list the server in NO_PROXY")
    config = Config(
        proxies=dict.fromkeys(("http", "https"), proxy) if proxy else {},
        connect_timeout=15,
        retries={"mode": "standard", "total_max_attempts": ATTEMPTS},
        request_checksum_calculation="when_required",  # many compatible servers lack AWS' newer checksums
        response_checksum_validation="when_required",
    )
    try:
        return session.create_client("s3", config=config, **options)
    except ValueError as error:  # a malformed endpoint
        raise S3Error(f"cannot use S3: {error}") from error
